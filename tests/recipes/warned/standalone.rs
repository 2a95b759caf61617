//! Likely mistakes beside similar correct code. This needs no crate but distlock.

use std::future::Future;

use distlock::{LockError, LockKey, distributed_lock, lock_key, lock_template};

pub struct Transaction<'c>(pub &'c ());
pub struct DatabaseTransaction;
pub struct AsyncPgConnection;
pub struct MySqlConnection;
pub struct SqliteConnection;
pub struct MultiplexedConnection;
pub struct GpgConnection;
pub struct GPGConnection;
pub struct RWPgConnection;
pub struct PoolConnection<Database>(pub Database);
pub struct PooledConnection<Manager>(pub Manager);
pub struct Postgres;
pub struct Request<T>(pub T);
pub struct Streaming<T>(pub T);
pub struct Multipart;
pub struct Body;

pub mod payment {
    pub struct Transaction<Currency = ()>(pub Currency);
}

impl AsyncPgConnection {
    pub async fn transaction<T>(&mut self) {}
}

impl SqliteConnection {
    pub fn immediate_transaction(&mut self) {}
    pub fn exclusive_transaction(&mut self) {}
}

type Done = Result<(), LockError>;

#[distributed_lock(key = "stock")]
pub async fn borrowed(_tx: &mut Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn optional(_tx: Option<&Transaction<'_>>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn as_in_sea_orm(_tx: &DatabaseTransaction) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock", max_holders = 1)]
pub async fn one_holder(_tx: &mut Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock", shared = true)]
pub async fn read_lock(_tx: &mut Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock", max_holders = 3)]
pub async fn semaphore(_tx: &mut Transaction<'_>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn payments(_a: &payment::Transaction, _b: &payment::Transaction<u8>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn denied(#[deny(deprecated)] _tx: &mut Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn allowed(#[allow(deprecated)] _tx: &mut Transaction<'_>) -> Done {
    Ok(())
}

#[allow(deprecated)]
#[distributed_lock(key = "stock")]
pub async fn allowed_on_the_function(_tx: &mut Transaction<'_>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn other_lint_allowed(#[allow(unused)] _tx: &mut Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn left_out(#[cfg(any())] _tx: &mut Transaction<'_>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn with_conditions(
    #[cfg_attr(not(any()), cfg(any()))] _left_out: &mut Transaction<'_>,
    #[cfg_attr(not(any()), allow(deprecated))] _allowed: &mut Transaction<'_>,
    #[cfg_attr(any(), allow(deprecated))] _tx: &mut Transaction<'_>, // refused: borrowed_transaction
) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn connections(
    _postgres: &mut AsyncPgConnection, // refused: borrowed_connection
    _mysql: Option<&mut MySqlConnection>, // refused: borrowed_connection
    _sqlite: &mut SqliteConnection, // refused: borrowed_connection
    #[allow(deprecated)] _allowed: &mut SqliteConnection,
    _redis: &mut MultiplexedConnection,
    _keyring: &mut GpgConnection,
    _capitals: &mut GPGConnection,
    _writable: &mut RWPgConnection, // refused: borrowed_connection
    _pooled: &mut PoolConnection<Postgres>,
    _of_diesel: &mut PooledConnection<Vec<SqliteConnection>>, // refused: borrowed_connection
    _pooled_redis: &mut PooledConnection<MultiplexedConnection>,
) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn own_transaction(conn: &mut AsyncPgConnection) -> Done {
    conn.transaction::<()>().await;
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn own_immediate_transaction(conn: &mut SqliteConnection) -> Done {
    conn.immediate_transaction();
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn own_exclusive_transaction(conn: &mut SqliteConnection) -> Done {
    conn.exclusive_transaction();
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn payment(_conn: &mut SqliteConnection, transaction: u64) -> Result<u64, LockError> { // refused: borrowed_connection
    Ok(transaction)
}

#[distributed_lock(key = "stock", max_holders = 3)]
pub async fn semaphore_with_a_connection(_conn: &mut SqliteConnection) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn upload(_form: Multipart) -> Done { // refused: upload_under_lock
    Ok(())
}

#[distributed_lock(key = "stock", max_hold = "1m")]
pub async fn limited_upload(_form: Multipart) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn unreadable_upload(_mail: &Multipart) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn streamed(_body: Body) -> Done { // refused: upload_under_lock
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn other_bodies(#[allow(deprecated)] _of_mail: Body, _unreadable: &Body) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub async fn grpc_calls(
    _client_stream: Request<Streaming<u8>>, // refused: stream_under_lock
    _its_messages: &mut Streaming<u8>, // refused: stream_under_lock
    _unary: Request<u8>,
) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock", max_hold = "1m")]
pub async fn limited_stream(_call: Request<Streaming<u8>>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
pub fn returned_future(
    _form: Multipart, // refused: upload_under_lock
    _body: Body, // refused: upload_under_lock
    #[expect(deprecated)] _expected: Multipart,
) -> impl Future<Output = Done> {
    async move { Ok(()) }
}

#[distributed_lock(key = "stock:{sku_idd}")] // refused: braces_in_key
pub async fn misspelt(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(keys = ["user:<from>", "user:{too}"])] // refused: braces_in_key
pub async fn one_of_several(from: u64) -> Done {
    Ok(())
}

#[distributed_lock(keys = [
    #[cfg(any())] "left_out:{id}",
    #[cfg(not(any()))] "user:{id}", // refused: braces_in_key
])]
pub async fn conditional_keys() -> Done {
    Ok(())
}

#[distributed_lock(key = "nightly:{shop}")]
#[expect(deprecated, reason = "a hash tag")]
pub async fn allowed_tag() -> Done {
    Ok(())
}

lock_template! {
    pub STOCK = "stock:{sku_id as u64}"; // refused: braces_in_key
    #[expect(deprecated)]
    pub NIGHTLY = "nightly:{shop}";
    #[cfg(any())]
    pub LEFT_OUT = "left_out:{shop}";
    #[cfg_attr(not(any()), expect(deprecated))]
    pub ALLOWED = "allowed:{shop}";
    #[cfg_attr(any(), allow(deprecated))]
    pub NOT_ALLOWED = "not_allowed:{shop}"; // refused: braces_in_key
    #[deprecated]
    pub OLD = "old:{shop}"; // refused: braces_in_key
}

pub fn keys(sku_id: u64) -> [LockKey; 5] {
    [
        lock_key!("stock:{sku_id}"), // refused: braces_in_key
        lock_key!("stock:{shop}:<sku_id>"),
        lock_key!("{shop}:nightly"),
        lock_key!("stock:{7}"),
        LockKey::literal("nightly:{shop}"),
    ]
}
