//! Reads commands from the bytes that a client has sent.

/// The words of the first command, and its length in bytes. `None` until all of it has arrived.
pub(crate) fn read(bytes: &[u8]) -> Option<(Vec<String>, usize)> {
    let mut rest = bytes;
    let count = header(b'*', &mut rest)?;
    let mut words = Vec::with_capacity(count);
    for _ in 0..count {
        let length = header(b'$', &mut rest)?;
        let (word, after) = rest.split_at_checked(length + 2)?;
        words.push(str::from_utf8(&word[..length]).expect("a command is UTF-8").to_owned());
        rest = after;
    }
    Some((words, bytes.len() - rest.len()))
}

fn header(kind: u8, rest: &mut &[u8]) -> Option<usize> {
    let (line, after) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')? + 1);
    *rest = after;
    let digits = line.strip_prefix(&[kind]).and_then(|it| str::from_utf8(it).ok());
    let number = digits.and_then(|digits| digits.trim_end().parse().ok());
    Some(number.unwrap_or_else(|| panic!("not a command: {}", line.escape_ascii())))
}
