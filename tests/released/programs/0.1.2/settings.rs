//! Settings that earlier releases refused.

use std::time::Duration;

use distlock::{ClientSettings, Credentials, LockClient, OnLost};

#[test]
fn values_are_read_as_people_write_them() {
    let file = r#"{
        "url": "memory:", "wait": "5 s", "lease": "", "on_lost": "SIGNAL", "max_waiters": "11",
        "strict": "TRUE", "fencing": 1, "reentrant": "off"
    }"#;
    let mut expected = ClientSettings::new("memory:");
    expected.wait = Some(Duration::from_secs(5));
    expected.on_lost = Some(OnLost::Signal);
    expected.max_waiters = Some(11);
    expected.strict = Some(true);
    expected.fencing = Some(true);
    expected.reentrant = Some(false);

    assert_eq!(serde_json::from_str::<ClientSettings>(file).unwrap(), expected);
}

#[test]
fn more_stores_take_credentials() {
    for url in ["postgres://app@db/shop", "mysql://app@db/shop", "etcd://db"] {
        let ask = || async { Ok(Credentials::new("app", "secret")) };
        LockClient::builder().url(url).credentials(ask).build().expect(url);
    }
}
