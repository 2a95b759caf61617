//! The login in the URL of a database or of ZooKeeper.

/// Fails if the part of a URL that follows its login contains an `@`.
///
/// An unencoded delimiter in a password ends the login early. The rest of the password would then
/// be read as a host, a path or a setting, which error messages quote.
pub(super) fn check_after_login(scheme: &str, rest: &str) -> Result<(), String> {
    if !rest.contains('@') {
        return Ok(());
    }
    Err(format!(
        "this {scheme}: URL has a stray @: percent-encode special characters in the password and in \
         names (@ is %40, / is %2F, ? is %3F, # is %23)"
    ))
}
