//! The sample of the page on monitoring, as printed: it lets in only those who know the password.

use axum::body::Body;
use tower::ServiceExt;

include!("printed/admin.rs");

#[test]
fn sample_is_the_one_on_the_page() {
    let page = include_str!("../../examples/monitoring/README.md");
    assert!(page.contains(include_str!("printed/admin.rs")));
}

#[tokio::test]
async fn sample_lets_in_only_those_who_know_the_password() {
    let secret = "b3BzOjAxMjM0NTY3ODlhYmNkZWYwMTIzNDU2Nzg5";
    let app = admin(&LockClient::in_memory(), secret);
    let right = format!("Basic {secret}");
    for (name, value, status) in [
        ("authorization", &*right, StatusCode::OK),
        ("authorization", &right.replace('b', "c"), StatusCode::UNAUTHORIZED),
        ("authorization", &format!("{right}x"), StatusCode::UNAUTHORIZED),
        ("authorization", "Basic ", StatusCode::UNAUTHORIZED),
        ("x-operator", "1", StatusCode::UNAUTHORIZED),
    ] {
        for uri in ["/admin/locks", "/admin/locks/?file=locks.json"] {
            let request = Request::get(uri).header(name, value).body(Body::empty()).unwrap();
            assert_eq!(app.clone().oneshot(request).await.unwrap().status(), status, "{value}");
        }
    }
}
