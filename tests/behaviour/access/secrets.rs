//! Passwords stay out of messages, and settings that protect a connection are never ignored.

use distlock::LockClient;

/// Such a character ends the login early, so that the rest looks like a host, a path or a setting.
#[tokio::test]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
async fn password_that_is_not_percent_encoded_is_never_shown() {
    let mut leaks = Vec::new();
    for (scheme, rest) in [
        ("etcd", "h1/locks"),
        ("mysql", "h1/shop"),
        ("postgres", "h1/shop"),
        ("redis", "h1/"),
        ("redis-cluster", "h1,h2/"),
        ("redis-sentinel", "h1,h2/main"),
        ("redisson+redis", "h1/"),
        ("redlock", "h1,h2,h3/"),
        ("zookeeper", "h1/locks"),
    ] {
        for special in "/?#@:,&=%[] ".chars() {
            // Leading digits can make a valid URL, in which they are the port.
            for start in ["hunter", "54321"] {
                let url = format!("{scheme}://app:{start}{special}sesame@{rest}");
                // Building does not connect.
                let shown = match LockClient::builder().url(&url).instance("test").build() {
                    Ok(client) => format!("{client:?}"),
                    Err(error) => error.to_string(),
                };
                if shown.contains("hunter") || shown.contains("sesame") {
                    leaks.push(format!("{url}: {shown}"));
                }
            }
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}

#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn password_among_the_settings_of_postgres_or_redis_is_not_shown() {
    for url in [
        "postgres://h1/shop?user=app&password=hunter@sesame",
        "redis://h1:6379,password=sesame",
        "unix:///run/redis.sock?pass=hunter&sesame&db=x",
        "unix:///run/redis.sock?pass=hunter@sesame&db=x",
    ] {
        let error = LockClient::builder().url(url).build().unwrap_err().to_string();
        assert!(!error.contains("hunter") && !error.contains("sesame"), "{error}");
    }
}

#[test]
fn connection_string_that_is_no_url_is_not_shown() {
    for text in ["host=h1 password=sesame", "password=sesame host=h1:5432", "sesame@h1:6379"] {
        let error = LockClient::builder().url(text).build().unwrap_err().to_string();
        assert!(error.contains("use redis://") && !error.contains("sesame"), "{error}");
    }
}

#[test]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
fn mysql_without_tls_refuses_certificates() {
    expect_refusal_of_certificates("mysql://h1/shop", "does not enable TLS");
}

#[test]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
fn zookeeper_without_tls_refuses_certificates() {
    expect_refusal_of_certificates("zookeeper://h1/locks", "write zookeepers://");
}

fn expect_refusal_of_certificates(url: &str, reason: &str) {
    let error = LockClient::builder().url(url).tls_root_cert("a certificate").build().unwrap_err();
    assert!(error.to_string().contains(reason), "{error}");
}

#[test]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
fn zookeeper_refuses_a_closure_for_credentials() {
    let ask = || async { Ok(distlock::settings::Credentials::password("sesame")) };
    let builder = LockClient::builder().url("zookeeper://h1/locks").credentials(ask);
    let error = builder.build().unwrap_err();
    assert!(error.to_string().contains("write them into the URL"), "{error}");
}
