//! Damages URLs and keys as typing, shells and templates do, and finds a secret in what is shown.

/// A URL with one damaged delimiter.
#[derive(Clone, Debug)]
pub struct DamagedUrl {
    pub text: String,
    /// Whether the password has become part of the path or of another parameter's value, where
    /// `SECURITY.md` allows it to show.
    pub is_exempt: bool,
}

/// The password in the URLs of a sweep. No message has this text for another reason.
pub const PASSWORD: &str = "sesame7zq";

/// `url` with each of its delimiters deleted, doubled, encoded, and replaced by each other one.
pub fn damaged_urls(url: &str) -> Vec<DamagedUrl> {
    let mut urls = Vec::new();
    for (at, delimiter) in url.match_indices([':', '/', '@', '?', '&', '=', ',']) {
        let (before, after) = (&url[..at], &url[at + 1..]);
        let begins_password = matches!(delimiter, "?" | "&")
            && after.split('&').next().is_some_and(|parameter| parameter.contains(PASSWORD));
        let changed = [String::new(), delimiter.repeat(2), percent_encoded(delimiter)];
        let others = ":/@?&=,;# ".chars().map(String::from).filter(|other| other != delimiter);
        for new in changed.into_iter().chain(others) {
            let still_separates = new.contains(['/', '?', '&', ',', ';', '#', ' ']);
            let text = format!("{before}{new}{after}");
            urls.push(DamagedUrl { text, is_exempt: begins_password && !still_separates });
        }
    }
    urls
}

/// Whether every store reads `place`, which is a list of hosts or the path of a socket, as the address
/// in `url`. Only then may a test connect: any other address belongs to somebody else.
pub fn leads_to(url: &str, place: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let Some((login, rest)) = rest.split_once(place) else { return false };
    let is_login = login.is_empty() || login.ends_with('@') && !login.contains(['/', '?', '#']);
    let has_path = rest.starts_with('/') && !place.starts_with('/');
    // For etcd and PostgreSQL, a later `@` may end the login, unless it is in a parameter's value.
    let has_later_login =
        rest.split_once('@').is_some_and(|(it, _)| !it.contains('?') || !it.contains('='));
    is_login && (rest.is_empty() || rest.starts_with('?') || has_path) && !has_later_login
}

/// `pem` with each line break, and with all of them, deleted, doubled, encoded or replaced.
pub fn damaged_pems(pem: &str) -> Vec<String> {
    let mut pems = Vec::new();
    for new in ["", "\n\n", "%0A", "\\n", " "] {
        pems.push(pem.replace('\n', new));
        let one = |(at, _)| format!("{}{new}{}", &pem[..at], &pem[at + 1..]);
        pems.extend(pem.match_indices('\n').map(one));
    }
    pems
}

/// What to search for to find any line of the key in `pem`.
pub fn pieces_of_key(pem: &str) -> Vec<&str> {
    pem.lines().filter(|line| !line.starts_with('-')).filter_map(|line| line.get(..16)).collect()
}

/// Whether `text` has `secret` as text, percent-encoded or as decimal bytes, in any case.
pub fn shows(text: &str, secret: &str) -> bool {
    let decimal = format!("{:?}", secret.as_bytes());
    let text = text.to_lowercase();
    let spellings = [secret, &percent_encoded(secret), decimal.trim_matches(['[', ']'])];
    spellings.iter().any(|spelling| text.contains(&spelling.to_lowercase()))
}

fn percent_encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
