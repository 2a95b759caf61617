//! Replaces a request body without changing its type, which the inner service expects.
//!
//! That works only for the types of axum and tonic, which can contain any body.

use std::any::Any;
use std::mem;

use axum_core::body::Body as AxumBody;
#[cfg(feature = "tonic")]
use http_body_util::BodyExt;

/// Whether a body of the type `B` can be [taken](take).
#[cfg(feature = "axum")]
pub(crate) fn fits<B: 'static>() -> bool {
    let is = |known| std::any::TypeId::of::<B>() == known;
    #[cfg(feature = "tonic")]
    if is(std::any::TypeId::of::<tonic::body::Body>()) {
        return true;
    }
    is(std::any::TypeId::of::<AxumBody>())
}

/// Takes the body out of `place`, if its type lets another body be [`put`] there.
pub(crate) fn take(place: &mut dyn Any) -> Option<AxumBody> {
    #[cfg(feature = "tonic")]
    if let Some(body) = place.downcast_mut::<tonic::body::Body>() {
        return Some(AxumBody::new(mem::take(body)));
    }
    place.downcast_mut().map(mem::take)
}

/// Puts `body` in the `place` of one that was [taken](take).
pub(crate) fn put(place: &mut dyn Any, body: AxumBody) {
    #[cfg(feature = "tonic")]
    if let Some(place) = place.downcast_mut::<tonic::body::Body>() {
        // Without axum's wrapper, so that tonic finds its own `Status`.
        *place = tonic::body::Body::new(body.map_err(axum_core::Error::into_inner));
        return;
    }
    if let Some(place) = place.downcast_mut() {
        *place = body;
    }
}
