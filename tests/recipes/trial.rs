//! One fault at one moment: process A stands at a gate, the fault strikes it, and process B gets a
//! request for the same thing. Each step waits for the one before, so a trial always ends alike.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use distlock::LockKey;
use testkit::http::{self, Answer};
use testkit::{Data, Proxy, RedisServer, patient};

use crate::database::{Cable, Database, Gate};
use crate::instance::{Instance, LONG, Layers, Settings, until};
use crate::{redis_data, two_primaries};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Trial {
    pub(crate) work: Work,
    /// The prefix of a control's route; empty for the recipe.
    pub(crate) prefix: &'static str,
    pub(crate) layers: Layers,
    pub(crate) fault: Fault,
    pub(crate) moment: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Stock,
    Fenced,
    RedisStock,
    Cart,
    Cache,
    Payment,
    Seats,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    HangUp,
    Timeout,
    Killed,
    Frozen,
    KeyDeleted,
    RedisEmptied,
    RedisSilent,
    ReplyLost,
    /// From the start, B has another Redis than A, for its locks and for stock in Redis.
    TwoPrimaries,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Moment {
    /// A waits at the gate while B goes as far as it can.
    At(Gate),
    /// Both have read and wait before their writes. A's write goes first.
    BothHaveRead,
}

/// A cell of the page's table. A worse outcome is greater.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Outcome {
    pub(crate) is_wrong: bool,
    pub(crate) text: String,
}

impl Trial {
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn run(self) -> Outcome {
        let Self { work, prefix, layers, fault, moment } = self;
        let (database, redis) = (Database::create().await, RedisServer::start());
        let (cable, proxy) = (Cable::lay().await, Proxy::start(redis.address()));
        let is_split = fault == Fault::TwoPrimaries;
        let other_redis = is_split.then(|| two_primaries::split_from(&redis));
        let data = (work == Work::RedisStock).then(redis_data::start);
        let other_data = (work == Work::RedisStock && is_split).then(redis_data::start);
        let way_to = async |data, name| match data {
            Some(data) => Some(redis_data::way_to(data, &database, name).await),
            None => None,
        };
        let data_of_a = way_to(data.as_ref(), "a").await;
        let data_of_b = way_to(other_data.as_ref().or(data.as_ref()), "b").await;
        let lease_ends = matches!(fault, Fault::Killed | Fault::Frozen | Fault::RedisSilent);
        let a = Instance::start(Settings {
            redis: proxy.url(),
            database: database.url("a", &cable),
            data: data_of_a.as_ref().map(Proxy::url),
            layers,
            lease: if lease_ends { SHORT } else { LONG },
            timeout: if fault == Fault::Timeout { SHORT } else { LONG },
        });
        let b = Instance::start(Settings {
            redis: other_redis.as_ref().unwrap_or(&redis).url(),
            database: database.url("b", &Cable::lay().await),
            data: data_of_b.as_ref().map(Proxy::url),
            layers,
            lease: LONG,
            timeout: LONG,
        });
        let (mut a, b) = tokio::join!(a, b);

        let (gate_of_a, gate_of_b) = match moment {
            Moment::At(gate) => (gate, None),
            Moment::BothHaveRead => (Gate::Write, Some(Gate::Write)),
        };
        database.close("a", gate_of_a).await;
        if let Some(gate) = gate_of_b {
            database.close("b", gate).await;
        }
        let to_a = a.send(work.request(prefix, 3));
        until("A stands at its gate", async || database.waiting("a").await == 1).await;

        // The recipe for seats takes its lock only after it has inserted the member.
        let has_job = work == Work::Seats && prefix.is_empty();
        let has_lock = !(has_job && matches!(gate_of_a, Gate::Member));

        match fault {
            Fault::HangUp => to_a.abort(),
            Fault::Timeout | Fault::TwoPrimaries => {}
            Fault::Killed => a.process.kill(),
            Fault::Frozen => a.process.pause(),
            Fault::KeyDeleted => assert_eq!(redis.run::<bool>(&["DEL", work.key()]), has_lock),
            Fault::RedisEmptied => redis.restart(Data::Lost),
            Fault::RedisSilent => proxy.blackhole(),
            Fault::ReplyLost => data_of_a.as_ref().map_or_else(|| cable.cut(), Proxy::cut),
        }
        let is_unattended = matches!(fault, Fault::HangUp | Fault::Timeout);
        if is_unattended || fault == Fault::ReplyLost {
            a.has_requests(0).await;
        }
        // What A has read for the cache is out of date from here on.
        database.run("INSERT INTO all_sales VALUES (2, 1)").await;

        let to_b = b.send(work.request(prefix, 4));
        if is_unattended && layers == Layers::AsPrinted && has_lock {
            let locks = patient(redis.url()).wait(LONG).connect().await.unwrap();
            until("B waits for the lock that A has kept", async || {
                let lock = locks.inspect(LockKey::literal(work.key())).await.unwrap();
                // On a busy machine, the `max_hold` of the recipe for seats may have ended that wait.
                !lock.waiting().is_empty() || has_job && to_b.is_finished()
            })
            .await;
        } else {
            let has_run = async || to_b.is_finished() || database.waiting("b").await == 1;
            until("B has run beside A", has_run).await;
        }

        database.open("a", gate_of_a).await;
        until("A's statement has ended", async || database.is_done_with("a").await).await;
        if let Some(gate) = gate_of_b {
            database.open("b", gate).await;
        }
        // B must get through while A is still frozen or cut off.
        until("B has answered", async || to_b.is_finished()).await;
        match fault {
            Fault::Frozen => a.process.resume(),
            Fault::RedisSilent => {
                proxy.heal();
                proxy.cut();
            }
            _ => {}
        }
        until("A's request has ended", async || to_a.is_finished()).await;
        until("A's last statement has ended", async || database.is_done_with("a").await).await;

        let of_a = match fault {
            Fault::HangUp | Fault::Killed => None,
            _ => Some(to_a.await.unwrap().unwrap().status),
        };
        assert_eq!(of_a == Some(StatusCode::GATEWAY_TIMEOUT), fault == Fault::Timeout, "{of_a:?}");
        let of_b = to_b.await.unwrap().unwrap();
        if has_job {
            let repaired = b.send(http::post("/repair")).await.unwrap().unwrap();
            assert_eq!(repaired.status, StatusCode::OK);
        }
        let outcome = work.outcome(&database, of_a, &of_b).await;
        if let (Some(other_redis), Work::Fenced) = (&other_redis, work) {
            let stamp = database.number("SELECT fence FROM stock WHERE sku_id = 2").await;
            let tokens = [&redis, other_redis].map(two_primaries::last_token);
            assert_eq!(tokens, [stamp; 2], "A and B must have had the same token");
        }
        if prefix.is_empty() && !outcome.is_wrong && work.key().starts_with("stock") {
            // Both buyers ask again. Whatever they were told, exactly the one who bought learns so.
            let mut retries = Vec::new();
            for (buyer, first) in [(3, of_a), (4, Some(of_b.status))] {
                let again = b.send(work.request(prefix, buyer)).await.unwrap().unwrap().status;
                let was_final = first.is_some_and(|first| !first.is_server_error());
                assert!(!was_final || first == Some(again), "{first:?}, then {again}");
                retries.push(again);
            }
            retries.sort();
            assert_eq!(retries, [StatusCode::OK, StatusCode::CONFLICT]);
            assert_eq!(work.outcome(&database, of_a, &of_b).await, outcome);
        }
        outcome
    }
}

impl Work {
    /// Every request is for SKU, order or team 2. A cart also has the SKU with its buyer's number.
    pub(crate) fn request(self, prefix: &str, buyer: u32) -> Request<Body> {
        match self {
            Self::Stock => http::post(&format!("{prefix}/skus/2/buy/{buyer}")),
            Self::Fenced => http::post(&format!("{prefix}/fenced/skus/2/buy/{buyer}")),
            Self::RedisStock => http::post(&format!("{prefix}/redis/skus/2/buy/{buyer}")),
            Self::Cart => Request::post(format!("{prefix}/checkout/{buyer}"))
                .header("content-type", "application/json")
                .body(format!(r#"{{"2": 1, "{buyer}": 1}}"#).into())
                .unwrap(),
            Self::Cache => http::get(&format!("{prefix}/skus/2/revenue")),
            Self::Payment => http::post(&format!("{prefix}/orders/2/pay")),
            Self::Seats => http::post(&format!("{prefix}/teams/2/join/{buyer}")),
        }
    }

    /// The key that both requests need.
    fn key(self) -> &'static str {
        match self {
            Self::Stock | Self::Fenced | Self::RedisStock | Self::Cart => "stock:lock:2",
            Self::Cache => "revenue:lock:2",
            Self::Payment => "payment:lock:2",
            Self::Seats => "seats:lock:2",
        }
    }

    /// Reads what happened from the database, and checks that the answers agree with it.
    async fn outcome(
        self,
        database: &Database,
        of_a: Option<StatusCode>,
        of_b: &Answer,
    ) -> Outcome {
        let is_ok = of_b.status == StatusCode::OK;
        match self {
            Self::Stock | Self::Fenced | Self::RedisStock | Self::Cart => {
                assert!([200, 409, 503].contains(&of_b.status.as_u16()), "{of_b:?}");
                let sold = database.number("SELECT count(*) FROM sold WHERE sku_id = 2").await;
                let promised = i64::from(of_a == Some(StatusCode::OK)) + i64::from(is_ok);
                assert!(promised <= sold, "{promised} clients were told so, but {sold} sold");
                if let Self::Cart = self {
                    let others = "SELECT count(*) FROM sold WHERE sku_id <> 2";
                    assert_eq!(database.number(others).await, sold, "a cart was sold in part");
                }
                Outcome { is_wrong: sold != 1, text: format!("sold {sold}") }
            }
            Self::Cache => {
                assert!(is_ok, "{of_b:?}");
                let builds = database.number("SELECT last_value FROM builds").await;
                let cached = database.number("SELECT cents FROM revenue").await;
                let is_wrong = of_b.text() != cached.to_string();
                let text = if is_wrong { "stale".into() } else { format!("built {builds}") };
                Outcome { is_wrong, text }
            }
            Self::Payment => {
                assert!(is_ok, "{of_b:?}");
                let charges = database.number("SELECT count(*) FROM charges").await;
                let paid = "SELECT id FROM charges JOIN payments ON receipt = id::text";
                assert_eq!(database.number(paid).await.to_string(), of_b.text());
                Outcome { is_wrong: charges != 1, text: format!("charged {charges}") }
            }
            Self::Seats => {
                assert!(is_ok, "{of_b:?}");
                let members = database.number("SELECT count(*) FROM members").await;
                let promised = 1 + i64::from(of_a == Some(StatusCode::OK));
                assert!(
                    promised <= members,
                    "{promised} clients were told so, but {members} joined"
                );
                let seats = database.number("SELECT seats FROM billed").await;
                Outcome { is_wrong: seats != members, text: format!("billed {seats} of {members}") }
            }
        }
    }
}

/// A lease or timeout whose end the trial waits for. A has this long to reach its gate.
const SHORT: Duration = Duration::from_secs(4);
