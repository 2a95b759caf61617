//! Classifies and explains the errors of PostgreSQL.

use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use crate::backend::{StoreError, StoreErrorKind};

/// Converts an error from the database `name`, and adds a remedy if one is known.
pub(super) fn explain(error: &Error, name: &str) -> StoreError {
    #[cfg(feature = "tls")]
    if let Some(explained) = super::tls::explain(error, name) {
        return explained;
    }
    let Some(db_error) = error.as_db_error() else {
        if root_of(error) == "server does not support TLS" {
            let text = format!(
                "postgres at {name} has no TLS: switch it on there, or write sslmode=disable"
            );
            return StoreError::new(StoreErrorKind::Refused, text);
        }
        let text = format!("no connection to postgres at {name}: {}", root_of(error));
        return StoreError::new(StoreErrorKind::Unavailable, text);
    };
    let (code, message) = (db_error.code(), db_error.message());
    let refused = |text| StoreError::new(StoreErrorKind::Refused, text);
    if [SqlState::INVALID_SCHEMA_NAME, SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_TABLE]
        .contains(code)
    {
        return refused(format!(
            "the database {name} has no distlock tables, or outdated ones: call the client's migrate() once \
             ({message})"
        ));
    }
    if *code == SqlState::INSUFFICIENT_PRIVILEGE {
        return refused(format!(
            "postgres at {name} denies this user a right: locks need GRANT USAGE ON SCHEMA distlock, and migrate() \
             needs GRANT CREATE ON DATABASE ({message})"
        ));
    }
    let is_login = code.code().starts_with("28");
    if is_login && message.ends_with("no encryption") {
        return refused(format!(
            "postgres at {name} refuses this client without TLS: add sslmode=require to the URL ({message})"
        ));
    }
    if is_login && message.contains("client certificate") {
        return refused(format!(
            "postgres at {name} asks for a client certificate: pass one to the builder's tls_client_cert ({message})"
        ));
    }
    if is_login || *code == SqlState::UNDEFINED_DATABASE {
        return refused(format!("postgres at {name} refuses this client: {message}"));
    }
    if is_read_only(error) {
        let text = format!(
            "postgres at {name} rejects writes: it is not currently the primary ({message})"
        );
        return StoreError::new(StoreErrorKind::Unavailable, text);
    }
    let text = format!("postgres at {name} answered {}: {message}", code.code());
    StoreError::new(StoreErrorKind::Unavailable, text)
}

/// Whether a conflict with another transaction undid the statement, so it can be retried at once.
pub(super) fn is_conflict(error: &Error) -> bool {
    let conflicts = [
        SqlState::T_R_SERIALIZATION_FAILURE,
        SqlState::T_R_DEADLOCK_DETECTED,
        SqlState::LOCK_NOT_AVAILABLE,
    ];
    error.code().is_some_and(|code| conflicts.contains(code))
}

/// Whether the session does not know a prepared call, and so did nothing.
pub(super) fn is_unprepared(error: &Error) -> bool {
    error.code() == Some(&SqlState::INVALID_SQL_STATEMENT_NAME)
}

/// Whether the server has become a standby, which rejects the `READ WRITE` mode of each call.
pub(super) fn is_read_only(error: &Error) -> bool {
    let refusals = [SqlState::READ_ONLY_SQL_TRANSACTION, SqlState::FEATURE_NOT_SUPPORTED];
    error.code().is_some_and(|code| refusals.contains(code))
}

/// Whether a pooler rejected the connection because of its startup options.
pub(super) fn is_refused_option(error: &Error) -> bool {
    error.code() == Some(&SqlState::PROTOCOL_VIOLATION)
}

fn root_of(error: &Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
}
