//! How each kind of [`LockError`] is described to a client: one table for HTTP and gRPC.

use std::fmt;

use http::StatusCode;

use crate::error::{LockError, LockErrorKind};
use crate::observe::telemetry;

/// Status codes and texts for one error, in both protocols.
#[derive(Debug)]
pub(crate) struct Description {
    pub(crate) status: StatusCode,
    pub(crate) grpc_code: u8,
    /// The last part of the problem's `type`. Clients compare it, so it never changes.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) detail: Detail,
    cause: Cause,
}

/// The reason for a rejection, and advice on retrying. Clients see both as one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Detail(&'static str, &'static str);

/// Facts about a rejected request that affect the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Circumstances {
    pub(crate) handler: Handler,
    pub(crate) mount_point: MountPoint,
    pub(crate) wait_limit: WaitLimit,
}

/// Whether a part of the request may have been carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handler {
    Begun,
    NotBegun,
}

/// Where the layer is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MountPoint {
    /// On a route. Also used when the mount point is irrelevant to the error.
    Route,
    /// Around a router, a nested service or a fallback, where path parameters may be missing.
    Unrouted,
}

/// The limit that applied to the wait for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitLimit {
    /// The [`Deadline`](crate::layer::Deadline) of the request, which came before the end of `wait`.
    RequestDeadline,
    /// The setting `wait`.
    Setting,
}

/// Determines the log level of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Contention, an outage, bad input: no fault of the program.
    Expected,
    /// The lock is mounted or configured wrongly, so every request fails until the code is changed.
    Misconfigured,
}

impl Circumstances {
    /// The circumstances of an error that a handler returns, from a lock that it took itself.
    pub(crate) const IN_HANDLER: Self = Self {
        handler: Handler::Begun,
        mount_point: MountPoint::Route,
        wait_limit: WaitLimit::Setting,
    };
}

impl Description {
    pub(crate) fn new(error: &LockError, circumstances: Circumstances) -> Self {
        let Circumstances { handler, mount_point, wait_limit } = circumstances;
        let kind = error.kind();
        let status =
            StatusCode::from_u16(error.http_status()).expect("a status of ours, or of `reject`");
        match kind {
            _ if error.has_own_status() => Self {
                status,
                grpc_code: grpc_code_of(status),
                name: "rejected",
                title: status.canonical_reason().unwrap_or("Rejected"),
                detail: Detail("The request was rejected.", "Nothing was done."),
                cause: Cause::Expected,
            },
            LockErrorKind::Timeout if wait_limit == WaitLimit::RequestDeadline => Self {
                status: StatusCode::SERVICE_UNAVAILABLE,
                grpc_code: DEADLINE_EXCEEDED,
                name: "deadline",
                title: "No time left",
                detail: Detail(
                    "The request's own deadline passed before it got the lock.",
                    "Nothing was done.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::Timeout => Self {
                status,
                grpc_code: ABORTED,
                name: "busy",
                title: "Busy",
                detail: handler.detail(
                    "Another request is working on this.",
                    "The request needs something that another one is working on.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::QueueFull => Self {
                status,
                grpc_code: RESOURCE_EXHAUSTED,
                name: "queue-full",
                title: "Too many requests are waiting",
                detail: handler.detail(
                    "Too many requests wait for this already.",
                    "The request needs something that too many others wait for.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::Backend => Self {
                status,
                grpc_code: UNAVAILABLE,
                name: "unavailable",
                title: "Locking is unavailable",
                detail: handler.detail(
                    "The lock service does not answer.",
                    "The request was stopped, since the lock service does not answer.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::Lost { completed: false } => Self {
                status,
                grpc_code: ABORTED,
                name: "lost",
                title: "Interrupted",
                detail: handler.detail(
                    "The lock was lost before the request was worked on.",
                    "The lock was lost while the request was worked on.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::Lost { completed: true } => Self {
                status,
                grpc_code: ABORTED,
                name: "lost-completed",
                title: "Carried out without the lock",
                detail: Detail(
                    "The request was carried out, but its lock was lost before the end, so another \
                     one may have been worked on at the same time; check before trying again.",
                    "",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::HoldLimit => Self {
                status,
                grpc_code: DEADLINE_EXCEEDED,
                name: "hold-limit",
                title: "Took too long",
                detail: handler.detail(
                    "The time for the request ran out before it was worked on.",
                    "The request took longer than it may and was stopped.",
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::ShutDown => Self {
                status,
                grpc_code: UNAVAILABLE,
                name: "shut-down",
                title: "Shutting down",
                detail: match handler {
                    Handler::Begun => Detail(
                        "This instance is shutting down, and the request was stopped.",
                        OUTCOME_UNKNOWN,
                    ),
                    Handler::NotBegun => {
                        Detail("This instance is shutting down; ask another one.", "")
                    }
                },
                cause: Cause::Expected,
            },
            LockErrorKind::InvalidKey => Self {
                status,
                grpc_code: INVALID_ARGUMENT,
                name: "invalid-key",
                title: "Invalid request",
                detail: Detail(
                    "A part of the request that names what to work on is missing, malformed or too \
                     long.",
                    match handler {
                        Handler::Begun => OUTCOME_UNKNOWN,
                        Handler::NotBegun => "Nothing was done.",
                    },
                ),
                cause: Cause::Expected,
            },
            LockErrorKind::Config
            | LockErrorKind::ForeignValue
            | LockErrorKind::NotInstalled
            | LockErrorKind::Reentrant => Self {
                status,
                grpc_code: INTERNAL,
                name: "internal",
                title: "Internal error",
                detail: Detail(
                    "The lock of this route is not set up correctly.",
                    match (kind, mount_point) {
                        (LockErrorKind::Config, MountPoint::Unrouted) => HOW_TO_MOUNT,
                        _ => "",
                    },
                ),
                cause: Cause::Misconfigured,
            },
        }
    }

    /// Logs that a request was rejected because of `error`.
    pub(crate) fn report(&self, error: &LockError) {
        match self.cause {
            Cause::Expected => telemetry::request_rejected(error),
            Cause::Misconfigured => telemetry::route_misconfigured(error),
        }
    }
}

impl Handler {
    /// Picks the message. It promises that nothing was done only if the handler has not started.
    fn detail(self, not_begun: &'static str, begun: &'static str) -> Detail {
        match self {
            Self::Begun => Detail(begun, OUTCOME_UNKNOWN),
            Self::NotBegun => Detail(not_begun, "Nothing was done; try again later."),
        }
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(reason, advice) = self;
        f.write_str(reason)?;
        if advice.is_empty() { Ok(()) } else { write!(f, " {advice}") }
    }
}

/// The gRPC code that means the same, by the comments in Google's `code.proto`.
fn grpc_code_of(status: StatusCode) -> u8 {
    match status.as_u16() {
        400 | 422 => INVALID_ARGUMENT,
        401 => UNAUTHENTICATED,
        403 => PERMISSION_DENIED,
        404 => NOT_FOUND,
        409 | 423 => ABORTED,
        429 => RESOURCE_EXHAUSTED,
        503 => UNAVAILABLE,
        504 => DEADLINE_EXCEEDED,
        ..500 => FAILED_PRECONDITION,
        _ => INTERNAL,
    }
}

const OUTCOME_UNKNOWN: &str = "Whether it was carried out is unknown; check before trying again.";

/// Names neither keys nor owners, so that any client may read it.
const HOW_TO_MOUNT: &str = "Its key is made of parameters of the path, which are unknown where \
                            the LockLayer is mounted: mount it on the route with \
                            MethodRouter::route_layer.";

// https://grpc.github.io/grpc/core/md_doc_statuscodes.html
const INVALID_ARGUMENT: u8 = 3;
const DEADLINE_EXCEEDED: u8 = 4;
const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const RESOURCE_EXHAUSTED: u8 = 8;
const FAILED_PRECONDITION: u8 = 9;
const ABORTED: u8 = 10;
const INTERNAL: u8 = 13;
const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;
