//! The protocol of a request, HTTP or gRPC, which decides the form of the response.

use http::HeaderValue;
use http::header::{CONTENT_TYPE, HeaderMap};

/// The protocol of a request, by its content type.
#[derive(Clone, Debug)]
pub(crate) enum Protocol {
    /// Any variant of gRPC, with the content type that its response must have.
    Grpc {
        content_type: HeaderValue,
    },
    Http,
}

impl Protocol {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let Some(value) = headers.get(CONTENT_TYPE) else { return Self::Http };
        let name = value.as_bytes();
        let is = |prefix: &[u8]| {
            name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
                && matches!(name.get(prefix.len()), None | Some(b'+' | b';' | b' '))
        };
        if is(b"application/grpc") {
            Self::Grpc { content_type: HeaderValue::from_static("application/grpc") }
        } else if is(b"application/grpc-web") || is(b"application/grpc-web-text") {
            // gRPC-Web clients expect the content type that they sent.
            Self::Grpc { content_type: value.clone() }
        } else {
            Self::Http
        }
    }

    /// Whether the status of a call is in HTTP trailers. gRPC-Web has it in the body.
    pub(crate) fn has_trailers(&self) -> bool {
        matches!(self, Self::Grpc { content_type } if content_type == "application/grpc")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_type_determines_the_protocol() {
        let is_grpc = |text: &'static str| {
            let headers = [(CONTENT_TYPE, HeaderValue::from_static(text))].into_iter().collect();
            matches!(Protocol::of(&headers), Protocol::Grpc { .. })
        };
        for text in ["application/grpc", "application/grpc+proto", "Application/gRPC;x=y"] {
            assert!(is_grpc(text), "{text}");
        }
        assert!(is_grpc("application/grpc-web+proto"));
        for text in ["application/json", "application/grpcx", "text/plain", ""] {
            assert!(!is_grpc(text), "{text}");
        }
        assert!(matches!(Protocol::of(&HeaderMap::new()), Protocol::Http));
    }
}
