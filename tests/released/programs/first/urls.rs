//! URLs with each scheme and each parameter. Nothing is connected to: a client connects when it is used.

use distlock::LockClient;

const URLS: &[&str] = &[
    "memory:",
    "redis://localhost",
    "redis://localhost:6379/",
    "redis://app:p%40ss@localhost:6379/2",
    "redis://:secret@[::1]:6379/0?protocol=resp3",
    "redis+unix:///run/redis.sock?db=2&user=app&pass=secret",
    "unix:///run/redis.sock",
    "unix:///run/redis.sock?db=2&user=app&pass=secret",
    "rediss://app:secret@localhost:6380/2",
    "redis-sentinel://s1/orders",
    "redis-sentinel://app:secret@s1:26379,s2,[::1]:26380/orders/2?sentinel_user=watch&sentinel_password=s%2Fw",
    "redis-sentinel://s1/orders?sentinel_password=secret",
    "redis-sentinel://s1/orders?sentinel_tls=yes",
    "rediss-sentinel://s1,s2/orders?sentinel_tls=no",
    "redis-cluster://app:secret@node1:7000,node2",
    "redis-cluster://[::1]:7000/0",
    "rediss-cluster://app:secret@node1:7000,node2:7001",
    "redlock://a,b:7000,[::1]:7001",
    "redlock://app:secret@a,b,c/2?protocol=resp3",
];

#[test]
fn every_url_is_understood() {
    for url in URLS {
        let builder = LockClient::builder().url(*url);
        // A machine may have no authorities of its own.
        let builder = if url.starts_with("rediss") || url.contains("sentinel_tls=yes") {
            builder.tls_root_cert(AUTHORITY)
        } else {
            builder
        };
        if let Err(error) = builder.build() {
            panic!("{url}: {error}");
        }
    }
}

/// Nobody has its key any more.
const AUTHORITY: &str = "\
-----BEGIN CERTIFICATE-----
MIIBnDCCAUGgAwIBAgIUXgH9DH+y4177WYt4TBDL0HWHnGEwCgYIKoZIzj0EAwIw
IjEgMB4GA1UEAwwXZGlzdGxvY2sgdGVzdCBhdXRob3JpdHkwIBcNMjYxMjE4MTYy
NjE0WhgPMjEyNjExMjQxNjI2MTRaMCIxIDAeBgNVBAMMF2Rpc3Rsb2NrIHRlc3Qg
YXV0aG9yaXR5MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEY2lE3s2NqCblDq8I
fs6vLp2Mdta7SbIiqtMNdR/M2SLhTftD3tkVIGYJny6LB1DAmVdzMklhboXGxpA8
BlMk5aNTMFEwHQYDVR0OBBYEFGGO6JbQ2oBm3yCUGErAbZzJbm1NMB8GA1UdIwQY
MBaAFGGO6JbQ2oBm3yCUGErAbZzJbm1NMA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZI
zj0EAwIDSQAwRgIhAPs2pd7FmzNpIC0ZBPNRpMt7Ps9PK/Um7a0LPoph3/+pAiEA
nnLD30mxZkyYTkj4xo8CdUj94aof6PCeV2rjidiWGk8=
-----END CERTIFICATE-----
";
