//! Classifies and explains the errors of MariaDB and MySQL.

use mysql_async::{DriverError, Error, IoError, ServerError};

use crate::backend::{StoreError, StoreErrorKind};

/// Converts an error from the database `name`, and adds a remedy if one is known.
pub(super) fn explain(error: &Error, name: &str) -> StoreError {
    let refused = |text| StoreError::new(StoreErrorKind::Refused, text);
    let unavailable = |text| StoreError::new(StoreErrorKind::Unavailable, text);
    let ServerError { code, message, .. } = match error {
        Error::Server(error) => error,
        Error::Io(IoError::Io(error)) => {
            return unavailable(format!("no connection to the database at {name}: {error}"));
        }
        Error::Driver(DriverError::UnknownAuthPlugin { name: plugin }) => {
            return refused(format!(
                "the database at {name} wants this user to sign in with {plugin}, which distlock does not support: give the user a \
                 password (IDENTIFIED BY)"
            ));
        }
        // Other errors may quote part of a reply, but never the URL.
        error => return unavailable(format!("no answer from the database at {name}: {error}")),
    };
    match code {
        // No such table, or no such column in it.
        1146 | 1054 => refused(format!(
            "the database {name} has no distlock tables, or incompatible ones: call the client's migrate() once, or run \
             its statements ({message})"
        )),
        // A right on a table, on a column, or on the database is missing.
        1142 | 1143 | 1044 => refused(format!(
            "the database at {name} denies this user a right: GRANT SELECT, INSERT, UPDATE, DELETE on distlock_locks \
             and distlock_tokens, and CREATE for migrate() ({message})"
        )),
        // Wrong user, password, host or database; an account that is locked or expired.
        1045 | 1049 | 1130 | 1698 | 1820 | 1862 | 3118 | 4151 => {
            refused(format!("the database at {name} refuses this client: {message}"))
        }
        // The server's setting require_secure_transport.
        3159 => refused(format!(
            "the database at {name} wants TLS, which distlock does not support for MariaDB and MySQL: connect through \
             a Unix socket, or a tunnel to one ({message})"
        )),
        // Data too long for a column.
        1406 => refused(format!(
            "a key may have 512 bytes in the table distlock_locks, and the name of an instance 980 ({message}): use \
             shorter ones"
        )),
        _ => unavailable(format!("the database at {name} answered {code}: {message}")),
    }
}

/// Whether a conflict with another transaction undid the statement, so it can be retried at once.
pub(super) fn is_conflict(error: &ServerError) -> bool {
    // Lock wait timeout, deadlock, record has changed.
    matches!(error.code, 1205 | 1213 | 1020) || error.state == "40001"
}

pub(super) fn is_no_table(error: &ServerError) -> bool {
    error.code == 1146
}

/// Whether the server is read-only: it is no longer the primary, or not yet.
pub(super) fn is_read_only(error: &ServerError) -> bool {
    matches!(error.code, 1290 | 1792 | 1836)
}
