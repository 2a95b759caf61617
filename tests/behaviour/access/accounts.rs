//! Servers with users, for the tests of access and for those of their stores.

use testkit::{Etcd, MariadbServer, coded, mysql_query, patient};

/// A server with the user `app`, who may use locks, and `guest`, who may not.
pub(crate) async fn with_users(arguments: &[&str]) -> Etcd {
    // Make password hashing fast.
    let etcd = Etcd::start(&[&["--bcrypt-cost", "4"], arguments].concat()).await;
    let range = format!(r#""key":"{}","range_end":"{}""#, coded("distlock/"), coded("distlock0"));
    for (path, body) in [
        ("role/add", r#"{"name":"root"}"#.to_owned()),
        ("role/add", r#"{"name":"locks"}"#.to_owned()),
        ("role/grant", format!(r#"{{"name":"locks","perm":{{"permType":"READWRITE",{range}}}}}"#)),
        ("user/add", r#"{"name":"root","password":"r"}"#.to_owned()),
        ("user/add", r#"{"name":"app","password":"p@ss"}"#.to_owned()),
        ("user/add", r#"{"name":"guest","password":"g"}"#.to_owned()),
        ("user/grant", r#"{"user":"root","role":"root"}"#.to_owned()),
        ("user/grant", r#"{"user":"app","role":"locks"}"#.to_owned()),
        ("enable", "{}".to_owned()),
    ] {
        etcd.request(&format!("auth/{path}"), &body).await;
    }
    etcd
}

/// Creates the database `name` with distlock's tables, and returns its URL.
pub(crate) async fn shop(server: &MariadbServer, name: &str) -> String {
    mysql_query(&server.url("mysql"), &format!("CREATE DATABASE {name}"));
    patient(server.url(name)).build().unwrap().migrate().await.unwrap();
    server.url(name)
}

/// Creates a user with the password `sesame` and no rights but on data. Returns `url` for that user.
pub(crate) fn as_app(url: &str, user: &str) -> String {
    let create = format!("CREATE USER {user}@localhost IDENTIFIED BY 'sesame'");
    mysql_query(
        url,
        &format!("{create}; GRANT SELECT, INSERT, UPDATE, DELETE ON * TO {user}@localhost"),
    );
    url.replacen("root", &format!("{user}:sesame"), 1)
}
