//! `file:` URLs.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// The folder that a URL names.
///
/// # Errors
///
/// Returns a message that says how to fix the URL.
pub(crate) fn folder_of(url: &str) -> Result<PathBuf, String> {
    let rest = url.strip_prefix("file:").unwrap_or(url);
    let path = match rest.strip_prefix("//") {
        None => rest,
        Some(rest) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            if !matches!(host, "" | "localhost") {
                return Err(format!(
                    "{url:?} names the host {host:?}, but locks in files are for one machine: {EXAMPLE}"
                ));
            }
            path
        }
    };
    if !path.starts_with('/') || path.bytes().all(|byte| byte == b'/') {
        return Err(format!("{url:?} names no folder for the locks: {EXAMPLE}"));
    }
    if path.contains(['?', '#']) {
        return Err(format!(
            "{url:?} has something after the folder, where nothing can be set: {EXAMPLE} (a ? in its name is \
             %3F, a # is %23)"
        ));
    }
    let bytes = decode(path).filter(|bytes| !bytes.contains(&0));
    let bytes = bytes
        .ok_or_else(|| format!("{url:?} has an invalid % escape: write %25 for a literal %"))?;
    Ok(OsString::from_vec(bytes).into())
}

/// Turns `%` with two hexadecimal digits into the byte that they mean.
fn decode(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

const EXAMPLE: &str = "write file:///var/lib/app/locks, for example";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_folder_of_this_machine() {
        for (url, folder) in [
            ("file:///var/lib/app/locks", "/var/lib/app/locks"),
            ("file:///var/lib/app/locks/", "/var/lib/app/locks/"),
            ("file:/run/locks", "/run/locks"),
            ("file://localhost/run/locks", "/run/locks"),
            ("file:///run/my%20locks%25", "/run/my locks%"),
            ("file:///run/schlösser", "/run/schlösser"),
        ] {
            assert_eq!(folder_of(url).unwrap(), PathBuf::from(folder), "{url}");
        }
    }

    #[test]
    fn other_urls_are_refused_with_the_reason() {
        for (url, reason) in [
            ("file:", "no folder"),
            ("file://", "no folder"),
            ("file:///", "no folder"),
            ("file:locks", "no folder"),
            ("file://var/lib/app/locks", "the host \"var\""),
            ("file:///run/locks?mode=0600", "nothing can be set"),
            ("file:///run/locks%2", "%25"),
            ("file:///run/locks%+1", "%25"),
            ("file:///run/%00", "%25"),
        ] {
            let error = folder_of(url).unwrap_err();
            assert!(error.contains(reason), "{url}: {error}");
        }
    }
}
