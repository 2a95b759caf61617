//! A client's settings as data, and as they are written in files.

use std::time::Duration;

use distlock::{ClientSettings, LockClientBuilder, OnLost, Release};
use serde::de::DeserializeOwned;

use crate::{compared, data};

fn read<T: DeserializeOwned>() {}

fn settings(url: impl Into<String>) -> ClientSettings {
    data::<ClientSettings>();
    compared::<ClientSettings>();
    read::<ClientSettings>();
    read::<OnLost>();
    read::<Release>();
    let _: fn() -> ClientSettings = Default::default;
    let _: fn(&ClientSettings) -> LockClientBuilder = ClientSettings::builder;
    ClientSettings::new(url)
}

#[test]
fn every_field_is_read_by_its_name() {
    let file = r#"{
        "url": "memory:", "namespace": "shop", "instance": "web-1",
        "wait": "1m30s", "lease": "4s", "max_hold": "1h", "claim_lease": "600ms",
        "connect_timeout": "7s", "response_timeout": "8s", "leave_free": "20ms",
        "local_handoff_within": "10ms", "local_handoff_passes": 9,
        "on_lost": "signal", "release": "background",
        "reentrant": false, "strict": true, "fencing": true, "sharded_channels": false,
        "max_waiters": 11, "min_replicas": 12, "max_key_bytes": 13
    }"#;
    let (seconds, millis) = (Duration::from_secs, Duration::from_millis);
    let mut expected = ClientSettings::default();
    expected.url = String::from("memory:");
    expected.namespace = Some(String::from("shop"));
    expected.instance = Some(String::from("web-1"));
    expected.wait = Some(seconds(90));
    expected.lease = Some(seconds(4));
    expected.max_hold = Some(seconds(3600));
    expected.claim_lease = Some(millis(600));
    expected.connect_timeout = Some(seconds(7));
    expected.response_timeout = Some(seconds(8));
    expected.leave_free = Some(millis(20));
    expected.local_handoff_within = Some(millis(10));
    expected.local_handoff_passes = Some(9_u32);
    expected.on_lost = Some(OnLost::Signal);
    expected.release = Some(Release::Background);
    expected.reentrant = Some(false);
    expected.strict = Some(true);
    expected.fencing = Some(true);
    expected.sharded_channels = Some(false);
    expected.max_waiters = Some(11_usize);
    expected.min_replicas = Some(12_u32);
    expected.max_key_bytes = Some(13_usize);

    assert_eq!(serde_json::from_str::<ClientSettings>(file).unwrap(), expected);
}

#[test]
fn only_the_url_is_needed() {
    let settings: ClientSettings = serde_json::from_str(r#"{"url": "memory:"}"#).unwrap();

    assert_eq!(settings, ClientSettings::new("memory:"));
    settings.builder().build().unwrap();
}

#[test]
fn the_defaults_have_names() {
    assert_eq!(serde_json::from_str::<OnLost>(r#""cancel""#).unwrap(), OnLost::Cancel);
    assert_eq!(serde_json::from_str::<Release>(r#""await""#).unwrap(), Release::Await);
}
