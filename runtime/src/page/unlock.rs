//! Taking a lock from the holder that a viewer was shown.

use std::fmt::Write;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::Buf;
use http::StatusCode;
use http_body::Body;

use super::form::field;
use super::search::Search;
use crate::error::LockErrorKind;

/// Force-unlocks the holder named in `body`: `key=..&owner=..`, both as stored. Returns JSON on
/// success, or a message for the viewer.
///
/// If the call is dropped, the holder may or may not have lost the lock.
pub(super) async fn unlock<B: Body>(search: &Arc<Search>, body: B) -> Result<String, Refused> {
    let body = read(body).await?;
    let (Some(key), Some(owner)) = (field(&body, "key"), field(&body, "owner")) else {
        return Err(refused(StatusCode::BAD_REQUEST, "the request must name a key and an owner"));
    };
    let unlocked = search.client.free_from(&key, &owner).await.map_err(|error| {
        let status = match error.kind() {
            LockErrorKind::Backend => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Refused { status, reason: error.to_string() }
    })?;
    search.progress().found.remove(&key, &owner);
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write!(
        text,
        "{{\"was_held\":{},\"may_run_ms\":{}}}",
        unlocked.was_held(),
        unlocked.may_run_for().as_millis()
    );
    Ok(text)
}

/// Why an unlock request failed.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) status: StatusCode,
    pub(super) reason: String,
}

fn refused(status: StatusCode, reason: &str) -> Refused {
    Refused { status, reason: reason.to_owned() }
}

/// Reads a UTF-8 body of at most `LONGEST_BODY` bytes.
async fn read<B: Body>(body: B) -> Result<String, Refused> {
    let mut body = pin!(body);
    let mut read = Vec::new();
    while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
        let frame =
            frame.map_err(|_| refused(StatusCode::BAD_REQUEST, "the request did not arrive"))?;
        let Ok(mut data) = frame.into_data() else { continue };
        if read.len() + data.remaining() > LONGEST_BODY {
            return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, "the request is too long"));
        }
        while data.has_remaining() {
            let chunk = data.chunk();
            read.extend_from_slice(chunk);
            let length = chunk.len();
            data.advance(length);
        }
    }
    String::from_utf8(read)
        .map_err(|_| refused(StatusCode::BAD_REQUEST, "the request body is not UTF-8"))
}

/// Enough for a key and an owner of 4096 bytes each, which percent-encoding can triple.
const LONGEST_BODY: usize = 64 * 1024;
