//! Receives a request body into memory.

use axum_core::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};

/// Reads `body` to its end, and returns a body with the same data, and the same trailers or error.
/// Returns `None` if it has more than `max_size` bytes.
pub(crate) async fn receive(mut body: Body, max_size: usize) -> Option<Body> {
    // Before the first poll, which would make the server send `100 Continue`.
    if body.size_hint().lower() > max_size as u64 {
        return None;
    }
    // Copied, since each small frame could keep a large read buffer alive.
    let mut data = Vec::new();
    let end = loop {
        let Some(frame) = body.frame().await else { return Some(Body::from(data)) };
        match frame.map(Frame::into_data) {
            Ok(Ok(chunk)) if chunk.len() > max_size - data.len() => return None,
            Ok(Ok(chunk)) => data.extend_from_slice(&chunk),
            Ok(Err(trailers)) => break Ok(trailers),
            // The new body wraps the error again, and axum's extractors unwrap only two levels.
            Err(error) => break Err(error.into_inner()),
        }
    };
    let frames = [Ok(Frame::data(Bytes::from(data))), end];
    Some(Body::new(StreamBody::new(stream::iter(frames))))
}
