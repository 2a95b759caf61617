//! Keeps a password out of a server's message that repeats the name of the user.
//!
//! In `app%3Asecret@host` and in `secret@host`, the password is sent as the user. The rest of the
//! server's message stays, since only that tells why the server refused.

/// The user of a URL, if its name may be or include a password.
#[derive(Clone, Default)]
pub(crate) struct DoubtfulUser(Option<String>);

impl DoubtfulUser {
    /// `password` is that of the URL. `has_closure` says whether a closure supplies one instead.
    pub(crate) fn of(user: Option<&str>, password: Option<&[u8]>, has_closure: bool) -> Self {
        let has_password = has_closure || password.is_some_and(|it| !it.is_empty());
        let user = user.filter(|user| !user.is_empty() && (user.contains(':') || !has_password));
        Self(user.map(str::to_owned))
    }

    /// `message` with `***` for the user, also where the server has cut the name off.
    pub(crate) fn hidden_in(&self, message: &str) -> String {
        let Some(user) = &self.0 else { return message.to_owned() };
        let is_of_word = |sign: char| sign.is_alphanumeric() || sign == '_';
        let (mut shown, mut rest) = (String::new(), message);
        while let Some(sign) = rest.chars().next() {
            let common = rest.chars().zip(user.chars()).take_while(|(one, other)| one == other);
            let length = common.map(|(sign, _)| sign.len_utf8()).sum();
            // A short name may also occur inside the server's own words.
            let is_word = !shown.ends_with(is_of_word) && !rest[length..].starts_with(is_of_word);
            if length == user.len() && is_word || length >= SHORTEST_CUT {
                shown.push_str("***");
                rest = &rest[length..];
            } else {
                shown.push(sign);
                rest = &rest[sign.len_utf8()..];
            }
        }
        shown
    }
}

/// No server repeats fewer bytes of a long name: this was the longest name in MySQL 5.6.
const SHORTEST_CUT: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_hidden_if_it_has_a_colon_or_no_password() {
        for (user, password, has_closure, shown) in [
            ("app", Some("x"), false, "app"),
            ("app", None, true, "app"),
            ("app", None, false, "***"),
            ("app", Some(""), false, "***"),
            ("app:é", Some("x"), true, "***"),
        ] {
            let doubtful = DoubtfulUser::of(Some(user), password.map(str::as_bytes), has_closure);
            let hidden = doubtful.hidden_in(&format!("»{user}« is no app_user"));
            assert_eq!(hidden, format!("»{shown}« is no app_user"));
        }
    }
}
