//! `file:` URLs.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;

use crate::backend::toolkit::url::StoreUrl;

/// The folder that a URL names.
///
/// # Errors
///
/// Returns a message that says how to fix the URL.
pub(crate) fn folder_of(url: &StoreUrl) -> Result<PathBuf, String> {
    read(url).map_err(|reason| format!("the file: URL {reason}: {EXAMPLE}"))
}

fn read(url: &StoreUrl) -> Result<PathBuf, String> {
    let (host, path) = (url.encoded_hosts(), url.encoded_path());
    if url.encoded_login().is_some() {
        return Err(
            "names a user, but files are opened with the permissions of the process".to_owned()
        );
    }
    if url.has_slashes() && !matches!(host, "" | "localhost") {
        // Without a password's `@`, its `:` makes it look like a port.
        let host = url.quote(host.split(':').next().unwrap_or_default());
        return Err(format!("names the host {host}, but file locks work on one machine only"));
    }
    if !url.has_slashes() && !host.is_empty() || path.bytes().all(|byte| byte == b'/') {
        return Err("names no folder for the locks".to_owned());
    }
    // This may be meant as a part of the folder's name, so it is not passed over.
    if url.untaken().next().is_some() || url.fragment().is_some() {
        return Err(
            "takes no parameters or fragment (in the name of a folder, ? is %3F and # is %23)"
                .to_owned(),
        );
    }
    let bytes: Vec<u8> = percent_decode_str(path).collect();
    // The decoder leaves an invalid escape as it is, and shortens each valid one by two bytes.
    if bytes.len() + 2 * path.matches('%').count() != path.len() || bytes.contains(&0) {
        return Err("has an invalid % escape (a literal % is %25)".to_owned());
    }
    Ok(OsString::from_vec(bytes).into())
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
            (" FILE:///run/a@b\n", "/run/a@b"),
            ("file:/run/locks", "/run/locks"),
            ("file://localhost/run/locks", "/run/locks"),
            ("file:///run/my%20locks%25", "/run/my locks%"),
            ("file:///run/schlösser", "/run/schlösser"),
        ] {
            assert_eq!(
                folder_of(&StoreUrl::parse(url).unwrap()).unwrap(),
                PathBuf::from(folder),
                "{url}"
            );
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
            ("file://app:secret@localhost/locks", "names a user"),
            ("file:///run/locks#1", "takes no parameters"),
            ("file:///run/locks?mode=0600", "takes no parameters"),
            ("file:///run/locks%2", "%25"),
            ("file:///run/locks%+1", "%25"),
            ("file:///run/%00", "%25"),
        ] {
            let error = folder_of(&StoreUrl::parse(url).unwrap()).unwrap_err();
            assert!(error.contains(reason), "{url}: {error}");
        }
    }
}
