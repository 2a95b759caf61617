//! Protection against cross-site request forgery (CSRF).

use http::header::{HOST, HeaderMap, HeaderName, ORIGIN};
use http::request::Parts;

/// Rejects, with a reason, any request that the page's own script did not send.
///
/// Two independent checks must pass:
///
/// - The request has the `x-distlock-page` header. A browser sends it cross-site only if a CORS
///   preflight allows that, which the page never does.
/// - The browser says that the request has the same origin. Scripts cannot set `Sec-Fetch-Site` or
///   `Origin`.
pub(super) fn refuse_foreign(head: &Parts) -> Result<(), String> {
    if !head.headers.contains_key(&OWN_HEADER) {
        return Err("only the page itself may send this request".to_owned());
    }
    // Proxies keep this header even if they rewrite the host. Browsers send it over HTTPS and to
    // localhost.
    if let Some(site) = text(&head.headers, &SEC_FETCH_SITE) {
        return match site {
            "same-origin" => Ok(()),
            _ => Err("the request comes from another site".to_owned()),
        };
    }
    let origin = text(&head.headers, &ORIGIN).unwrap_or_default();
    let host = text(&head.headers, &HOST)
        .or_else(|| head.uri.authority().map(|authority| authority.as_str()))
        .unwrap_or_default();
    let from = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
    if from.is_some_and(|from| !from.is_empty() && from.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    Err(format!(
        "the request comes from {origin:?}, but was sent to {host:?}. If a proxy has changed the \
         host, make it forward the Host header, or open the page over HTTPS"
    ))
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    // A repeated header matches nothing: either value could be the browser's.
    match (values.next(), values.next()) {
        (Some(value), None) => Some(value.to_str().unwrap_or_default()),
        (Some(_), Some(_)) => Some(""),
        (None, _) => None,
    }
}

const OWN_HEADER: HeaderName = HeaderName::from_static("x-distlock-page");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn is_own(headers: &[(&str, &str)]) -> bool {
        let mut request = Request::post("/?unlock");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        refuse_foreign(&request.body(()).unwrap().into_parts().0).is_ok()
    }

    #[test]
    fn only_what_the_page_sends_gets_through() {
        let own = ("x-distlock-page", "1");
        let host = ("host", "ops.example:8443");
        for (headers, expected) in [
            (vec![own, ("sec-fetch-site", "same-origin")], true),
            // A proxy has changed the host.
            (vec![own, ("host", "10.0.0.7"), ("sec-fetch-site", "same-origin")], true),
            (vec![own, host, ("origin", "https://ops.example:8443")], true),
            (vec![own, host, ("origin", "http://OPS.example:8443")], true),
            // A form of another site cannot set a custom header.
            (vec![host, ("origin", "https://ops.example:8443")], false),
            (vec![("sec-fetch-site", "same-origin")], false),
            // An application that lets every site send every header.
            (vec![own, ("sec-fetch-site", "cross-site")], false),
            (vec![own, ("sec-fetch-site", "same-site")], false),
            (vec![own, ("sec-fetch-site", "same-origin"), ("sec-fetch-site", "cross-site")], false),
            (vec![own, host, ("origin", "https://evil.example")], false),
            (vec![own, host, ("origin", "https://ops.example:8443.evil.example")], false),
            (vec![own, host, ("origin", "https://ops.example")], false),
            (vec![own, host, ("origin", "null")], false),
            (vec![own, host], false),
            (vec![own, ("origin", "https://")], false),
            (vec![own], false),
        ] {
            assert_eq!(is_own(&headers), expected, "{headers:?}");
        }
    }
}
