//! Replies, and how they are sent.

use std::io::Write;

/// What a command answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A list.
    Array(Vec<Self>),
    /// A score.
    Double(f64),
    /// An error, which begins with its code.
    Error(String),
    /// A whole number.
    Integer(i64),
    /// Names with their values.
    Map(Vec<(&'static str, Self)>),
    /// Nothing.
    Nil,
    /// Members with their scores: a list of pairs in RESP3, and one flat list in RESP2.
    Scored(Vec<(String, f64)>),
    /// A word such as `OK`.
    Status(String),
    /// Any text.
    Text(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(crate) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(count as i64)
    }

    pub(crate) fn write(&self, protocol: Protocol, out: &mut Vec<u8>) {
        match (self, protocol) {
            (Self::Array(items), _) => write_all('*', items, protocol, out),
            (Self::Double(number), Protocol::Resp2) => write_text(&decimal(*number), out),
            (Self::Double(number), Protocol::Resp3) => line(',', decimal(*number), out),
            (Self::Error(text), _) => line('-', text.replace(['\r', '\n'], " "), out),
            (Self::Integer(number), _) => line(':', number, out),
            (Self::Map(fields), _) => {
                match protocol {
                    Protocol::Resp2 => line('*', 2 * fields.len(), out),
                    Protocol::Resp3 => line('%', fields.len(), out),
                }
                for (name, value) in fields {
                    write_text(name, out);
                    value.write(protocol, out);
                }
            }
            (Self::Nil, Protocol::Resp2) => line('$', -1, out),
            (Self::Nil, Protocol::Resp3) => line('_', "", out),
            (Self::Scored(members), _) => {
                let pairs =
                    members.iter().map(|(it, score)| [Self::text(it), Self::Double(*score)]);
                let items: Vec<_> = match protocol {
                    Protocol::Resp2 => pairs.flatten().collect(),
                    Protocol::Resp3 => pairs.map(|pair| Self::Array(pair.into())).collect(),
                };
                write_all('*', &items, protocol, out);
            }
            (Self::Status(text), _) => line('+', text, out),
            (Self::Text(text), _) => write_text(text, out),
        }
    }
}

/// Writes what a server sends unasked.
pub(crate) fn write_push(items: &[Reply], protocol: Protocol, out: &mut Vec<u8>) {
    write_all(if protocol == Protocol::Resp3 { '>' } else { '*' }, items, protocol, out);
}

/// A number as C prints it with `%.17g`, which is how Redis turns scores and Lua's numbers into text.
pub(crate) fn decimal(number: f64) -> String {
    if !number.is_finite() || number.fract() == 0.0 && number.abs() < 1e15 {
        return number.to_string().to_lowercase();
    }
    let scientific = format!("{number:.16e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    let trim = |text: &str| {
        let is_fraction = text.contains('.');
        if is_fraction { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
    };
    if (-4..17).contains(&exponent) {
        trim(&format!("{number:.*}", (16 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trim(digits))
    }
}

fn write_all(kind: char, items: &[Reply], protocol: Protocol, out: &mut Vec<u8>) {
    line(kind, items.len(), out);
    for item in items {
        item.write(protocol, out);
    }
}

fn write_text(text: &str, out: &mut Vec<u8>) {
    line('$', text.len(), out);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn line(kind: char, content: impl std::fmt::Display, out: &mut Vec<u8>) {
    write!(out, "{kind}{content}\r\n").expect("a vector takes every write");
}
