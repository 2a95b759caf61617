//! Fencing tokens, which let a storage system reject writes from a stale holder.
//!
//! The lock store issues tokens in the order of its grants; `FencingToken` documents the
//! guarantees. The protected storage compares them.

use std::fmt;

/// A fencing token: a number that the store raises for each new holder of a key.
///
/// No lock can stop a write that arrives after somebody else got the lock, such as that of a
/// process that was frozen. The storage can, if each holder stamps the row with its token and its
/// [owner](crate::HeldLock::owner) **before it reads**, and writes only while the row has both.
/// The read must go to the primary database, because a replica can lack the previous holder's write.
/// [The manual](crate::guide::fencing) has the statements, and the rules.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
/// use distlock::{LockClient, LockKey};
///
/// let locks = LockClient::in_memory();
/// let key = || LockKey::literal("stock:lock:7");
/// let first = locks.lock(key()).run(|held| async move { held.fencing_token().await }).await??;
/// let second = locks.lock(key()).run(|held| async move { held.fencing_token().await }).await??;
/// assert!(second > first);
/// # Ok(())
/// # }
/// ```
///
/// # To another service
///
/// If the storage is behind another service, send the token and the owner with each read and write.
/// The token goes under the name [`HEADER`](Self::HEADER), and the owner under a name of your choice.
/// The owner begins with the `instance` name of your `LockClient`, so keep that name in ASCII:
///
#[cfg_attr(feature = "tonic", doc = "```")]
#[cfg_attr(not(feature = "tonic"), doc = "```ignore")]
/// # fn demo(
/// #     token: distlock::FencingToken,
/// #     held: distlock::HeldLock,
/// #     mut http_request: http::Request<()>,
/// #     mut grpc_request: tonic::Request<()>,
/// # ) -> Option<u64> {
/// use distlock::FencingToken;
///
/// const OWNER: &str = "x-fencing-owner";
///
/// // As HTTP headers, and as metadata of a gRPC request:
/// http_request.headers_mut().insert(FencingToken::HEADER, token.get().into());
/// http_request.headers_mut().insert(OWNER, held.owner().parse().ok()?);
/// grpc_request.metadata_mut().insert(FencingToken::HEADER, token.get().into());
/// grpc_request.metadata_mut().insert(OWNER, held.owner().parse().ok()?);
///
/// // The other side passes both values to its storage.
/// let token: u64 = http_request.headers().get(FencingToken::HEADER)?.to_str().ok()?.parse().ok()?;
/// let owner = http_request.headers().get(OWNER)?.to_str().ok()?;
/// let token: u64 = grpc_request.metadata().get(FencingToken::HEADER)?.to_str().ok()?.parse().ok()?;
/// let owner = grpc_request.metadata().get(OWNER)?.to_str().ok()?;
/// # Some(token)
/// # }
/// ```
///
/// # What is guaranteed
///
/// While the store has one primary, the tokens of a key increase from hold to hold, regardless of
/// the store's clock. On Redis, in databases and in files they increase even if the store's counter
/// is lost (a restart without data, failover to a lagging replica), as long as the granting
/// server's clock is not behind the last token.
/// [The table below](#when-tokens-go-back) has each store and event.
///
/// Within one hold, nested calls included, the token stays the same. It fits in 53 bits, so JSON
/// numbers, SQL `BIGINT`s and Lua represent it exactly.
///
/// # What is not
///
/// Tokens need not be consecutive, or comparable between keys.
///
/// A token need not be unique. During a [network
/// partition](crate::guide::outages#network-partitions), two Redis primaries issue tokens
/// independently, so two holders can have the same token. Their owners tell them apart. A new holder
/// can also get a lower token than a holder on the other side. The row then refuses one of the two,
/// which may be the holder on the new primary.
///
/// # When tokens go back
///
/// Most stores derive tokens from a clock, so the servers' clocks must agree across failovers and
/// restores.
///
/// | store | a token is | tokens go back |
/// |---|---|---|
/// | Redis, a quorum, MariaDB, MySQL, PostgreSQL | the server's clock (on PostgreSQL, up to 0.1 s behind it) | if the server forgets its last token, and its clock is behind that token |
/// | files | the clock (up to 8 s behind it for the first token of a `LockClient`) | if the folder is restored or emptied while processes run |
/// | etcd | the cluster's revision | when you move here from another store, when all data is lost, and after `etcdutl snapshot restore` without `--bump-revision` and `--mark-compacted` |
/// | ZooKeeper | the transaction id (`zxid`) | when you move here from another store, when all data is lost, and after a restore |
/// | Redisson's format | a counter for each key, starting at 1 | whenever Redis loses data, also in a failover, and when you move here without setting the counter |
/// | memory | microseconds | when you move here from another store |
/// | a [store of your own](crate::store::LockStore) | its counter | if that counter is lost or restored, and when you move here without setting it |
///
/// Callers that pass a lock on within one process share an owner. If tokens go back and two such
/// callers get the same token, the row accepts the first caller's late write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// The name of the HTTP header or gRPC metadata entry that carries a token, as a decimal
    /// number.
    ///
    /// ```
    /// assert_eq!(distlock::FencingToken::HEADER, "x-fencing-token");
    /// ```
    pub const HEADER: &'static str = "x-fencing-token";

    pub(crate) const fn new(token: u64) -> Self {
        Self(token)
    }

    /// Returns the token as a number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the token as an `i64`, for signed SQL columns. Never negative.
    #[must_use]
    pub const fn as_i64(self) -> i64 {
        // Cannot wrap: a token has at most 53 bits.
        self.0.cast_signed()
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}
