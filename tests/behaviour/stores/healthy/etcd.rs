//! etcd. Its maintenance is a compaction, and the defragmentation that follows it.

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{Etcd, Proxy, coded, eventually};

use super::calls::Kind;
use super::connections::{Closable, Connection};
use super::round::Round;
use super::store::Store;
use super::sweep::Sweep;
use crate::common::LONG;

sweep! { one_member: Member::start().await, [first_calls, closed_connections, maintenance] }

struct Member {
    etcd: Etcd,
    /// etcd has no command that closes a connection, so a proxy in front of it does that.
    front: Proxy,
}

impl Member {
    async fn start() -> Self {
        let etcd = Etcd::start(&[]).await;
        Self { front: Proxy::blind(etcd.address(0)), etcd }
    }

    async fn maintain(&self, sweep: &Sweep<'_>) {
        sweep.across("a compaction", async |round| self.compact(round).await).await;
    }

    async fn compact(&self, round: &Round<'_>) {
        let compacted = self.etcd.metric(COMPACTED).await;
        self.etcd.forget_history().await;
        self.wait_until_above(COMPACTED, compacted).await;
        round.calls().await;

        let defragmented = self.etcd.metric(DEFRAGMENTED).await;
        self.etcd.request("maintenance/defragment", "{}").await;
        self.wait_until_above(DEFRAGMENTED, defragmented).await;
        round.calls().await;
    }

    async fn wait_until_above(&self, metric: &str, value: f64) {
        eventually(metric, LONG, async || self.etcd.metric(metric).await > value).await;
    }
}

#[async_trait(?Send)]
impl Store for Member {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(format!("etcd://{}", self.front.address()))
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::EXCLUSIVE
    }

    async fn entries(&self) -> Vec<String> {
        let all = format!(r#"{{"key":"{0}","range_end":"{0}","keys_only":true}}"#, coded([0]));
        let reply = self.etcd.request("kv/range", &all).await;
        let decode = |rest: &str| BASE64_STANDARD.decode(rest.split_once('"').unwrap().0).unwrap();
        let names = reply.split(r#""key":""#).skip(1).map(decode);
        names.map(|name| String::from_utf8(name).unwrap()).collect()
    }
}

impl Closable for Member {
    fn ports(&self) -> Vec<u16> {
        vec![self.front.address().port()]
    }

    fn close(&self, _: &[Connection]) {
        self.front.cut();
    }
}

const COMPACTED: &str = "etcd_debugging_mvcc_compact_revision";
const DEFRAGMENTED: &str = "etcd_disk_backend_defrag_duration_seconds_count";
