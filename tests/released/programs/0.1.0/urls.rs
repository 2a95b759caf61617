//! URLs with each new scheme and each parameter. Nothing is connected to: a client connects when it is
//! used.

use distlock::LockClient;

const URLS: &[&str] = &[
    "redisson+redis://localhost/",
    "redisson+redis://app:secret@localhost:6379/2?protocol=resp3",
    "redisson+redis+unix:///run/redis.sock",
    "redisson+unix:///run/redis.sock?db=2",
    "redisson+redis-sentinel://app:secret@s1,s2:26380/orders/2?sentinel_password=secret",
    "redisson+redis-cluster://app:secret@node1:7000,node2",
    "postgres://db",
    "postgres://app@db/shop",
    "postgresql://app:s%40cret@db:5433/shop",
    "postgres://app:secret@one:5432,[::1]:5433/shop",
    "postgres://%2Fvar%2Frun%2Fpostgresql/shop",
    "postgres:///shop?host=/run/postgresql",
    "postgres://app@pooler:6432/shop?direct=db:5432",
    "postgres://db/shop?sslmode=disable",
    "postgres://db/shop?user=app&password=secret&connect_timeout=3&application_name=shop",
    "mysql://db/shop",
    "mysql://app:s%40cret@db:3307/shop",
    "mariadb://app:secret@[::1]/shop",
    "mysql://app:secret@localhost/shop?socket=/run/mysqld/mysqld.sock",
    "etcd://e1",
    "etcd://e1/",
    "etcd://app:p%40ss@e1,e2:2380,[::1],[::2]:2381/locks/orders/",
    "zookeeper://zk1",
    "zookeeper://zk1/",
    "zookeeper://app:s%40cret@zk1,zk2:2182,[::1]:2183/shop/locks",
    "zookeeper://zk1/locks?session=1m30s",
];

const ENCRYPTED: &[&str] = &[
    "redisson+rediss://app:secret@localhost:6380/",
    "redisson+rediss-sentinel://s1,s2/orders?sentinel_tls=no",
    "redisson+rediss-cluster://node1:7000,node2:7001",
    "postgres://db/shop?sslmode=require",
    "postgres://db/shop?sslmode=verify-ca",
    "postgres://db/shop?sslmode=verify-full",
    "etcds://app:secret@e1,e2,e3/locks",
];

const FOLDERS: &[&str] = &[
    "file:///var/lib/app/locks",
    "file:///var/lib/app/locks/",
    "file://localhost/run/locks",
    "file:/run/locks",
    "file:///run/my%20locks%25",
];

#[test]
fn every_url_is_understood() {
    let folders = if cfg!(target_os = "linux") { FOLDERS } else { &[] };
    for url in URLS.iter().chain(ENCRYPTED).chain(folders) {
        let builder = LockClient::builder().url(*url);
        // A machine may have no authorities of its own.
        let builder =
            if ENCRYPTED.contains(url) { builder.tls_root_cert(AUTHORITY) } else { builder };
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
