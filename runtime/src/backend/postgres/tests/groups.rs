//! What shared and limited locks cost the database.

use futures_util::future::join_all;

use super::*;
use crate::backend::contract::{LEASE, hold, lock};
use crate::backend::{Acquired, Lock, Released, Renewal, Renewed};

fn member(key: &str, number: u32, limit: u32) -> Lock {
    lock(key, &format!("host/{number:032x}+{limit}"))
}

fn count(database: &Database, statement: &str) -> u64 {
    query(&database.url, statement)[0].get(0).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_lone_holder_has_one_row() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let lone = member("k", 1, 3);
    hold(&*channel, &lone).await;
    assert_eq!(channel.renew(&[Renewal::new(lone, LEASE)]).await.unwrap(), [Renewed::Renewed]);
    let others = "SELECT FROM distlock.holders UNION ALL SELECT FROM distlock.groups";
    assert!(query(&database.url, others).is_empty());
}

#[tokio::test]
async fn requests_of_one_moment_share_a_transaction() {
    let database = Database::new();
    let recorder = "
        CREATE TABLE public.writers (id xid8);
        CREATE FUNCTION public.record() RETURNS trigger LANGUAGE plpgsql AS
          'BEGIN INSERT INTO public.writers VALUES (pg_current_xact_id()); RETURN NULL; END';
        CREATE TRIGGER record AFTER INSERT OR UPDATE OR DELETE ON distlock.locks
          FOR EACH STATEMENT EXECUTE FUNCTION public.record()";
    query(&database.url, recorder);
    let channel = database.backend().open().await.unwrap();
    for keys in [1, 8, 48] {
        query(&database.url, "DELETE FROM public.writers");
        let locks: Vec<_> = (0..48).map(|at| member(&format!("k{}", at % keys), at, 0)).collect();
        let entered = join_all(locks.iter().map(|lock| channel.acquire(lock, LEASE))).await;
        assert!(entered.iter().all(|it| matches!(it, Ok(Acquired::Granted))), "{entered:?}");
        let batch: Vec<_> = locks.iter().map(|lock| Renewal::new(lock.clone(), LEASE)).collect();
        assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 48]);
        let left = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;
        assert!(left.iter().all(|it| matches!(it, Ok(Released::Freed))), "{left:?}");

        let transactions = count(&database, "SELECT count(DISTINCT id) FROM public.writers");
        assert!(transactions <= 5, "{keys} keys: {transactions} transactions");
    }
    assert!(database.is_empty());
}

/// The session makes its plans while the statistics say that the tables are empty.
#[test]
fn no_call_reads_all_holders() {
    let database = Database::new();
    query(&database.url, "VACUUM ANALYZE");
    let work = "
        CREATE FUNCTION pg_temp.owner(number integer) RETURNS text LANGUAGE sql AS
          $$ SELECT 'host/' || lpad(to_hex(number), 32, '0') || '+10000' $$;
        CREATE FUNCTION pg_temp.rows_read() RETURNS bigint LANGUAGE sql AS $$
          SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'holders' $$;
        CREATE FUNCTION pg_temp.visit() RETURNS bigint LANGUAGE plpgsql AS $$
        DECLARE
          before bigint := pg_temp.rows_read();
        BEGIN
          PERFORM distlock.enter('k', pg_temp.owner(1000), 300000, 0, '', 500);
          PERFORM distlock.renew('k', pg_temp.owner(1000), 300000, 500);
          PERFORM distlock.bring_along('k', pg_temp.owner(1000), 300000, 500, ARRAY[pg_temp.owner(1001)], '{300000}');
          PERFORM distlock.contend('k', 'writer', 300000, 300000, '');
          PERFORM distlock.enter('k', pg_temp.owner(1002), 300000, 0, '', 500);
          PERFORM distlock.replace('k', pg_temp.owner(1001), pg_temp.owner(1003), 300000);
          PERFORM distlock.look('k', 5);
          PERFORM distlock.list('', '', 10, 5);
          PERFORM distlock.release('k', owner, 500)
          FROM unnest(ARRAY[pg_temp.owner(1000), pg_temp.owner(1003), 'writer']) owner;
          RETURN pg_temp.rows_read() - before;
        END $$;
        DO $$ BEGIN
          PERFORM distlock.enter('k', pg_temp.owner(0), 300000, 0, '', 500);
          PERFORM pg_temp.visit() FROM generate_series(1, 8);
          PERFORM distlock.enter('k', pg_temp.owner(number), 300000, 0, '', 500) FROM generate_series(1, 500) number;
        END $$;
        SELECT pg_temp.visit()";
    let rows = count(&database, work);
    assert!((1..100).contains(&rows), "{rows} rows were read");
}

#[tokio::test]
async fn a_manually_deleted_holder_frees_its_permit_once_the_count_has_expired() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let [first, second, third] = [1, 2, 3].map(|number| member("k", number, 2));
    hold(&*channel, &first).await;
    hold(&*channel, &second).await;
    let delete = format!("DELETE FROM distlock.holders WHERE owner = '{}'", first.owner);
    query(&database.url, &format!("{delete}; UPDATE distlock.groups SET expires = now()"));
    hold(&*channel, &third).await;
    assert_ne!(channel.acquire(&first, LEASE).await.unwrap(), Acquired::Granted);
}
