//! Stands in for `axum.rs` without the feature `axum`: no route is ever known.

use http::Uri;
use http::request::Parts;

use super::{PathParameters, Route};
use crate::error::LockError;

pub(crate) const PATH_PARAMETERS: PathParameters = PathParameters::Unknown;

/// Uninhabited: there are no path parameters without a router.
#[derive(Debug)]
pub(crate) enum Parameters {}

impl Parameters {
    pub(crate) fn find(&self, _name: &str) -> Option<&str> {
        match *self {}
    }

    pub(crate) fn names(&self) -> std::iter::Empty<&str> {
        match *self {}
    }
}

#[expect(clippy::unnecessary_wraps, reason = "with a router there are errors")]
pub(crate) fn of_request(_parts: &mut Parts) -> Result<Route, LockError> {
    Ok(Route::NoRouter)
}

pub(crate) fn whole_uri(parts: &Parts) -> &Uri {
    &parts.uri
}
