//! Parses duration arguments: distlock's usual syntax, or a bare number of seconds as in `flock`.

use std::time::Duration;

pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let seconds = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if seconds && text.bytes().any(|byte| byte.is_ascii_digit()) {
        // `flock` also takes `.5` and `5.`.
        let zero_if = |is_missing| if is_missing { "0" } else { "" };
        &format!("{}{text}{}s", zero_if(text.starts_with('.')), zero_if(text.ends_with('.')))
    } else {
        text
    };
    distlock_template::duration(text).map_err(|error| error.to_string())
}

/// Parses a lease, which must leave a command time to exit before the lock expires.
pub(crate) fn parse_lease(text: &str) -> Result<Duration, String> {
    let lease = parse(text)?;
    if lease < LEAST_LEASE {
        return Err(
            "use 1s or more: if the lock is about to be lost, the command needs time to end"
                .to_owned(),
        );
    }
    Ok(lease)
}

const LEAST_LEASE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_number_means_seconds() {
        assert_eq!(parse("5"), Ok(Duration::from_secs(5)));
        assert_eq!(parse("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse(".5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("5."), Ok(Duration::from_secs(5)));
        assert!(parse(".").is_err() && parse(".5.").is_err());
        assert_eq!(parse("1m30s"), Ok(Duration::from_secs(90)));
        assert!(parse("").is_err() && parse("soon").is_err() && parse("-1").is_err());
    }
}
