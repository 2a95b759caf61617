//! The settings under which a grant is made, whatever the database or a pooled session has.

use testkit::{PostgresServer, postgres_query};

use super::{client, new_database, value};
use crate::common::{LONG, LockText};

/// The values of `names` in the transaction of a grant through `url`.
async fn in_a_grant(url: &str, names: &[&str]) -> String {
    let values: Vec<_> = names.iter().map(|name| format!("current_setting('{name}')")).collect();
    let admin = url.split('?').next().unwrap();
    postgres_query(
        admin,
        &format!(
            "DROP TABLE IF EXISTS public.seen; CREATE TABLE public.seen (settings text);
             CREATE OR REPLACE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.seen VALUES (concat_ws(' ', {})); RETURN NULL;
             END $$;
             CREATE OR REPLACE TRIGGER note AFTER INSERT ON distlock.locks EXECUTE FUNCTION public.note()",
            values.join(", ")
        ),
    );
    let guard = client(url).await.on("k").wait(LONG).acquire().await.unwrap();
    guard.release().await.unwrap();
    value(admin, "SELECT settings FROM public.seen")
}

/// A database with these defaults, by itself and behind a pooler.
async fn urls_with(defaults: &[&str]) -> [String; 2] {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    for default in defaults {
        postgres_query(
            &server.url("postgres"),
            &format!("ALTER DATABASE {database} SET {default}"),
        );
    }
    [server.url(&database), PostgresServer::pooled_url(&database)]
}

#[tokio::test]
async fn synchronous_commit_of_a_grant_is_raised_and_never_lowered() {
    for (default, expected) in [("off", "on"), ("local", "on"), ("remote_apply", "remote_apply")] {
        for url in urls_with(&[&format!("synchronous_commit = {default}")]).await {
            assert_eq!(in_a_grant(&url, &["synchronous_commit"]).await, expected, "{url}");
        }
    }
}

#[tokio::test]
async fn synchronous_commit_in_the_url_is_kept() {
    let [url, _] = urls_with(&[]).await;
    let url = format!("{url}?options=-c%20synchronous_commit%3Dlocal");
    assert_eq!(in_a_grant(&url, &["synchronous_commit"]).await, "local");
}

#[tokio::test]
async fn the_server_limits_each_call_and_a_pooled_session_stays_as_it_was() {
    let defaults =
        ["lock_timeout = '1h'", "statement_timeout = '2h'", "exit_on_error = on", "jit = on"];
    let names = ["lock_timeout", "statement_timeout", "exit_on_error", "jit"];
    let urls = urls_with(&defaults).await;
    for url in &urls {
        assert_eq!(in_a_grant(url, &names).await, "250ms 20s off off", "{url}");
    }
    // The pooler hands out the session that was used last.
    assert_eq!(value(&urls[1], "SHOW lock_timeout"), "1h");
    assert_eq!(value(&urls[1], "SHOW enable_seqscan"), "on");
}
