//! Taking a lock from the holder that a viewer was shown.

use std::future::poll_fn;
use std::pin::pin;

use bytes::{Buf, BufMut};
use http::StatusCode;
use http_body::Body;
use serde_json::json;

use super::data::milliseconds;
use super::form::field;
use crate::client::{LockHolder, UnlockTarget};
use crate::error::{LockError, LockErrorKind};
use crate::hold::refusal;
use crate::survey::Monitor;
use crate::util::instance::is_foreign;

/// Force-unlocks the holder named in `body`: `key=..&owner=..`, as the page shows them. Returns JSON
/// on success, or a message for the viewer.
///
/// If the call is dropped, the holder may or may not have lost the lock.
pub(super) async fn unlock<B: Body>(monitor: &Monitor, body: B) -> Result<String, Rejection> {
    let body = read(body).await?;
    let (Some(key), Some(mut owner)) = (field(&body, "key"), field(&body, "owner")) else {
        return Err(rejection(StatusCode::BAD_REQUEST, "the request must name a key and an owner"));
    };
    let failed = |error: LockError| {
        let status = match error.kind() {
            LockErrorKind::Backend => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        // The page adds what that means for the unlock, and shows the cause of an outage above its table.
        if error.kind() == LockErrorKind::Backend && error.is_retryable() {
            return rejection(status, "the store cannot be reached, or did not answer in time.");
        }
        Rejection { status, reason: error.to_string() }
    };
    // The viewer has only a description of another program's value.
    if is_foreign(&owner) {
        let status = monitor.client().look(&(*key).into()).await;
        let status = status.map_err(|error| failed(refusal::store(error)))?;
        let mut stored = status.holders().iter().map(LockHolder::owner);
        owner = stored
            .find(|it| it.to_string() == owner)
            .map_or(owner, |it| it.as_str().to_owned().into());
    }
    let target = UnlockTarget::owner_of(&key, &owner);
    let unlocked = monitor.client().force_unlock(target).await.map_err(failed)?;
    monitor.forget_owner(&key, &owner);
    monitor.refresh(&key).await;
    let may_run_ms = milliseconds(unlocked.may_run_for());
    Ok(json!({ "was_held": unlocked.was_held(), "may_run_ms": may_run_ms }).to_string())
}

/// Why an unlock request failed.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) status: StatusCode,
    pub(super) reason: String,
}

fn rejection(status: StatusCode, reason: &str) -> Rejection {
    Rejection { status, reason: reason.to_owned() }
}

/// Reads a UTF-8 body of at most `LONGEST_BODY` bytes.
async fn read<B: Body>(body: B) -> Result<String, Rejection> {
    let mut body = pin!(body);
    let mut read = Vec::new();
    while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        let frame = frame
            .map_err(|_| rejection(StatusCode::BAD_REQUEST, "cannot read the request body"))?;
        let Ok(data) = frame.into_data() else { continue };
        if read.len() + data.remaining() > LONGEST_BODY {
            return Err(rejection(StatusCode::PAYLOAD_TOO_LARGE, "the request is too long"));
        }
        read.put(data);
    }
    String::from_utf8(read)
        .map_err(|_| rejection(StatusCode::BAD_REQUEST, "the request body is not UTF-8"))
}

/// Enough for a key and an owner of 4096 bytes each, which percent-encoding can triple.
const LONGEST_BODY: usize = 64 * 1024;
