//! Likely mistakes and their remedies, with the types of other crates.

use axum::body::{Body, Bytes};
use axum::extract::multipart::MultipartRejection;
use axum::extract::{FromRequest, Multipart, Path, Request};
use axum::response::Result;
use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key, lock_template};
use sqlx::{PgConnection, PgPool, PgTransaction, Postgres, Transaction};

type Done = Result<(), LockError>;

#[distributed_lock(key = "stock")]
async fn of_sqlx(_tx: &mut Transaction<'_, Postgres>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn alias(_tx: &mut PgTransaction<'static>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn of_tokio_postgres(_tx: &tokio_postgres::Transaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn can_commit(_db: &PgPool, _conn: PgConnection, _tx: PgTransaction<'_>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn in_its_callers_transaction(_conn: &mut PgConnection) -> Done { // refused: borrowed_connection
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn pooled(_conn: &mut sqlx::pool::PoolConnection<Postgres>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn in_its_own_transaction(conn: &mut PgConnection) -> Result<bool, LockError> {
    Ok(sqlx::Connection::begin(conn).await.unwrap().commit().await.is_ok())
}

#[distributed_lock(key = "stock")]
async fn fallible(_form: Result<Multipart, MultipartRejection>) -> Done { // refused: upload_under_lock
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn streamed(_body: Body) -> Done { // refused: upload_under_lock
    Ok(())
}

#[distributed_lock(key = "stock")]
async fn received(_body: Bytes, _json: axum::Json<Body>, _call: Request<Bytes>) -> Done {
    Ok(())
}

#[distributed_lock(key = "stock")]
fn body_that_is_not_awaited(_body: Body) -> Done {
    Ok(())
}

/// The wrong example of `guarantees.md`.
#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn sell_in(tx: &mut PgConnection, sku_id: i64) -> Result<bool, LockError> { // refused: borrowed_transaction
    Ok(sqlx::query("SELECT 1").execute(tx).await.is_ok())
}

#[distributed_lock(key = "stock")]
fn synchronous(_tx: &PgTransaction<'_>) -> Done { // refused: borrowed_transaction
    Ok(())
}

/// Diesel's synchronous functions have no other way to reach the database.
#[distributed_lock(key = "stock")]
fn synchronous_with_a_connection(_conn: &mut PgConnection) -> Done {
    Ok(())
}

#[async_trait::async_trait]
trait Shop {
    #[distributed_lock(key = "stock")]
    async fn sell(
        &self,
        _tx: &mut PgTransaction<'_>, // refused: borrowed_transaction
        #[allow(deprecated)] _allowed: &mut PgTransaction<'_>,
        _conn: &mut PgConnection, // refused: borrowed_connection
        _body: Body, // refused: upload_under_lock
        _call: tonic::Request<tonic::Streaming<u8>>, // refused: stream_under_lock
    ) -> Done {
        Ok(())
    }
}

#[distributed_lock(key = "avatar:<id>")]
#[axum::debug_handler]
async fn upload(Path(id): Path<u64>, mut form: Multipart) -> Result<Bytes> { // refused: upload_under_lock
    Ok(form.next_field().await?.unwrap().bytes().await?)
}

async fn read_first(Path(id): Path<u64>, mut form: Multipart) -> Result<Bytes> {
    store(id, form.next_field().await?.unwrap().bytes().await?).await
}

#[distributed_lock(key = "avatar:<id>")]
async fn store(id: u64, image: Bytes) -> Result<Bytes> {
    Ok(image)
}

async fn form() -> Multipart {
    let request = Request::post("/").header("content-type", "multipart/form-data; boundary=b");
    let body = "--b\r\ncontent-disposition: form-data; name=a\r\n\r\nimage\r\n--b--\r\n";
    Multipart::from_request(request.body(Body::from(body)).unwrap(), &()).await.unwrap()
}

lock_template!(STOCK = "stock:{sku_id}"); // refused: braces_in_key

#[distributed_lock(key = "stock:{sku_idd}", guard = held)] // refused: braces_in_key
async fn misspelt() -> Result<String, LockError> {
    Ok(held.key().to_owned())
}

/// The first step of changing a deployed key, as in `functions.md`. The lower attribute locks first.
#[distributed_lock(key = "stock:<sku_id>", wait = "0s")]
#[distributed_lock(key = LockKey::literal("stock:{sku_id}"), wait = "0s")]
async fn under_both(sku_id: u64) -> Done {
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let locks = LockClient::in_memory();
    let old = lock_key!("stock:{sku_id}"); // refused: braces_in_key
    assert_eq!([old.as_str(), STOCK.key().as_str()], ["stock:{sku_id}"; 2]);
    assert_eq!(locks.scope_default(misspelt()).await.unwrap(), "stock:{sku_idd}");
    assert_eq!(locks.scope_default(upload(Path(7), form().await)).await.unwrap(), "image");
    assert_eq!(locks.scope_default(read_first(Path(7), form().await)).await.unwrap(), "image");

    for key in [old, lock_key!("stock:7")] {
        let guard = locks.lock(key).acquire().await.unwrap();
        assert!(locks.scope_default(under_both(7)).await.unwrap_err().is_busy());
        guard.release().await.unwrap();
    }
    locks.scope_default(under_both(7)).await.unwrap();
}
