//! The route that a request has matched, which is known with axum's router only.

use distlock_template::nearest;

use crate::error::{LockError, LockErrorKind};

#[cfg(feature = "axum")]
#[path = "route/axum.rs"]
mod router;
#[cfg(not(feature = "axum"))]
#[path = "route/none.rs"]
mod router;

use router::Parameters;
pub(crate) use router::{PATH_PARAMETERS, of_request, whole_uri};

/// Whether keys can be made of parameters of the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "one of them is used, depending on the feature `axum`")]
pub(crate) enum PathParameters {
    Known,
    Unknown,
}

/// The result of routing a request.
#[derive(Debug)]
#[cfg_attr(not(feature = "axum"), expect(dead_code, reason = "no router is known"))]
pub(crate) enum Route {
    /// A route matches.
    Matched(Parameters),
    /// The request goes to a service that was mounted by `nest_service`, or is inside of it. The router
    /// does not know which routes such a service has.
    NestedService(Parameters),
    /// The layer is around the router, or there is none.
    NoRouter,
    /// No route matches: the request goes to the fallback.
    Unmatched(Parameters),
}

impl Route {
    /// The value of the path parameter `name`.
    pub(crate) fn parameter(&self, name: &str) -> Result<&str, LockError> {
        let value = self.parameters().and_then(|parameters| parameters.find(name));
        value.ok_or_else(|| self.without_parameter(name))
    }

    /// The names of the path parameters that are known here.
    pub(crate) fn parameter_names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        if let Some(parameters) = self.parameters() {
            for name in parameters.names() {
                names.push(name);
            }
        }
        names
    }

    pub(crate) fn has_parameter(&self, name: &str) -> bool {
        self.parameters().is_some_and(|parameters| parameters.find(name).is_some())
    }

    fn parameters(&self) -> Option<&Parameters> {
        match self {
            Self::Matched(parameters)
            | Self::NestedService(parameters)
            | Self::Unmatched(parameters) => Some(parameters),
            Self::NoRouter => None,
        }
    }

    #[cold]
    fn without_parameter(&self, name: &str) -> LockError {
        let place = match self {
            Self::Matched(_) => "the route that matches has no such parameter",
            Self::NestedService(_) => {
                "the layer stands at a service mounted by `nest_service`, whose routes the router does not \
                 know"
            }
            Self::NoRouter => "the layer stands where no route is matched yet",
            Self::Unmatched(_) => "no route matches, and the layer locks the fallback, too",
        };
        unknown_parameter(name, place, &self.parameter_names())
    }
}

/// The error for a path parameter `name` that is not among the `known` ones, explained by `reason`.
pub(crate) fn unknown_parameter(name: &str, reason: &str, known: &[&str]) -> LockError {
    let names = if known.is_empty() {
        "no parameter is known here".to_owned()
    } else {
        let mut quoted = Vec::new();
        for name in known {
            quoted.push(format!("`{name}`"));
        }
        format!("the parameters here are {}", quoted.join(", "))
    };
    let remedy = match nearest(name, known.iter().copied()) {
        Some(meant) => &format!("did you mean `<{meant}>`?"),
        None => "mount the layer on routes that have it, by MethodRouter::route_layer",
    };
    let message = format!(
        "the lock's key is made of the path parameter `{name}`, but {reason}; {names}: {remedy}"
    );
    LockError::new(LockErrorKind::Config, message)
}
