//! Placeholders in route templates, each of which names a part of the request.
//!
//! Defines the parts and their types. The layer reads the request and formats the values.

use crate::grammar::{Placeholder, TemplateError};
use crate::suggest::nearest;

/// A part of a request, and the type that it is parsed as.
///
/// ```
/// use distlock_template::{RoutePart, RouteSource, Template, ValueType};
///
/// let template = "stock:lock:<sku_id as u64>";
/// let parsed = Template::parse(template)?;
/// let placeholder = parsed.placeholders().next().expect("there is one");
///
/// let part = RoutePart::parse(template, placeholder)?;
/// assert_eq!(part.source, RouteSource::Parameter("sku_id"));
/// assert_eq!(part.value_type, ValueType::Unsigned { bits: 64 });
/// # Ok::<(), distlock_template::TemplateError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// Exhaustive, like the enums below: code that fills in a template must handle every case.
pub struct RoutePart<'t> {
    /// Where the value comes from.
    pub source: RouteSource<'t>,
    /// The type to parse the value as, so that each value has one spelling.
    pub value_type: ValueType,
}

/// Where in a request a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteSource<'t> {
    /// `<header:x-tenant>`
    Header(&'t str),
    /// `<method>`
    Method,
    /// `<sku_id>`: a parameter of the route's path.
    Parameter(&'t str),
    /// `<path>`: the whole path.
    Path,
    /// `<query:page>`
    Query(&'t str),
}

/// The type that a value is parsed as and reformatted from, so that `7`, `007` and `+7` give one
/// key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// `i8` to `i128`, `isize`
    Signed {
        /// The width in bits.
        bits: u32,
    },
    /// `str`, or no type: the text as it is.
    Text,
    /// `u8` to `u128`, `usize`
    Unsigned {
        /// The width in bits.
        bits: u32,
    },
    /// `uuid`, in any of its spellings.
    Uuid,
}

impl<'t> RoutePart<'t> {
    /// Reads a placeholder of `template`.
    ///
    /// # Errors
    ///
    /// The placeholder names an unknown request part or type. The message suggests a fix.
    pub fn parse(template: &str, placeholder: &Placeholder<'t>) -> Result<Self, TemplateError> {
        read(placeholder.text()).map_err(|(message, remedy)| {
            TemplateError::new(template, placeholder.span(), message, remedy)
        })
    }
}

/// An error message and a suggested fix.
type Refusal = (String, String);

fn read(text: &str) -> Result<RoutePart<'_>, Refusal> {
    let (part, value_type) = match split_type(text) {
        (part, Some(name)) => (part, find_type(part, name)?),
        (part, None) => (part, ValueType::Text),
    };
    let source = match part.split_once(':') {
        Some(("header", name)) => RouteSource::Header(header_name(name.trim())?),
        Some(("query", name)) if !name.trim().is_empty() => RouteSource::Query(name.trim()),
        Some(("query", _)) => {
            return Err((
                "`<query:>` names no field".into(),
                "name a field, as in `<query:page>`".into(),
            ));
        }
        // The suggestion keeps the type, without which `7` and `007` would be two locks.
        Some((kind, _)) => return Err(unknown_kind(kind.trim(), text[kind.len() + 1..].trim())),
        None if part == "method" => RouteSource::Method,
        None if part == "path" => RouteSource::Path,
        None if is_name(part) => RouteSource::Parameter(part),
        None => return Err(no_part(part)),
    };
    let is_whole = matches!(source, RouteSource::Method | RouteSource::Path);
    if is_whole && value_type != ValueType::Text {
        return Err((
            format!("`{part}` is always a string"),
            format!("write `<{part}>` without a type"),
        ));
    }
    Ok(RoutePart { source, value_type })
}

/// Splits a placeholder such as `sku_id as u64` into its name and its type.
///
/// ```
/// assert_eq!(distlock_template::split_type("sku_id as u64"), ("sku_id", Some("u64")));
/// assert_eq!(distlock_template::split_type("sku_id"), ("sku_id", None));
/// ```
#[must_use]
pub fn split_type(text: &str) -> (&str, Option<&str>) {
    let typed = text.rsplit_once(char::is_whitespace).and_then(|(rest, name)| {
        let part = rest.trim_end().strip_suffix("as")?;
        part.ends_with(char::is_whitespace).then(|| (part.trim_end(), Some(name)))
    });
    typed.unwrap_or((text, None))
}

fn find_type(part: &str, name: &str) -> Result<ValueType, Refusal> {
    if let Some((_, value_type)) = TYPES.iter().find(|(known, _)| *known == name) {
        return Ok(*value_type);
    }
    let meant = match name {
        "String" | "&str" | "string" | "text" => Some("str"),
        "int" | "integer" => Some("i64"),
        // An integer type would reject every value with a fraction.
        "f32" | "f64" => None,
        _ => nearest(name, TYPES.iter().map(|(known, _)| *known)),
    };
    let meant =
        meant.map_or_else(String::new, |meant| format!("did you mean `<{part} as {meant}>`? "));
    Err((
        format!("`{name}` is not a supported type for a placeholder"),
        format!("{meant}the types are i8 to i128, u8 to u128, isize, usize, uuid and str"),
    ))
}

fn header_name(name: &str) -> Result<&str, Refusal> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if !name.is_empty() && name.bytes().all(is_token) {
        return Ok(name);
    }
    Err((
        format!("`{name}` is not a header name"),
        "name a header, as in `<header:x-tenant>`".into(),
    ))
}

fn is_name(part: &str) -> bool {
    part.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'))
}

fn unknown_kind(kind: &str, rest: &str) -> Refusal {
    let remedy = nearest(kind, ["header", "query"])
        .map_or_else(|| PARTS.to_owned(), |meant| format!("did you mean `<{meant}:{rest}>`?"));
    (format!("`{kind}:` is not a part of a request"), remedy)
}

fn no_part(part: &str) -> Refusal {
    (
        format!(
            "`{part}` is not a part of a request: the layer cannot see the handler's variables"
        ),
        format!("{PARTS}; for anything else use `LockLayer::with_key`"),
    )
}

const PARTS: &str = "write a parameter of the path with its type, as in `<sku_id as u64>`, or \
                     `<header:x-tenant>`, `<query:page>`, `<method>`, `<path>`";

const TYPES: &[(&str, ValueType)] = &[
    ("i8", ValueType::Signed { bits: 8 }),
    ("i16", ValueType::Signed { bits: 16 }),
    ("i32", ValueType::Signed { bits: 32 }),
    ("i64", ValueType::Signed { bits: 64 }),
    ("i128", ValueType::Signed { bits: 128 }),
    ("isize", ValueType::Signed { bits: isize::BITS }),
    ("u8", ValueType::Unsigned { bits: 8 }),
    ("u16", ValueType::Unsigned { bits: 16 }),
    ("u32", ValueType::Unsigned { bits: 32 }),
    ("u64", ValueType::Unsigned { bits: 64 }),
    ("u128", ValueType::Unsigned { bits: 128 }),
    ("usize", ValueType::Unsigned { bits: usize::BITS }),
    ("str", ValueType::Text),
    ("uuid", ValueType::Uuid),
];
