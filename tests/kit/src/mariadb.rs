//! A MariaDB server for tests, and a way to run statements that bypasses the library.

use std::path::PathBuf;
use std::process::{ChildStdin, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, process};

#[cfg(feature = "mysql")]
use mysql_async::{Conn, Opts, Row, prelude::Queryable};

use super::eventually::eventually_blocking;
use super::machine::server_command;
use super::storage;
#[cfg(not(feature = "mysql"))]
use super::without_drivers::mysql::try_run;

/// A running server with its own data folder. Both go away when this value is dropped or this
/// process exits, even by a crash.
#[derive(Debug)]
pub struct MariadbServer {
    folder: PathBuf,
    /// Never written to: `mariadb.sh` stops the server when this pipe closes.
    _life: ChildStdin,
}

/// The rows of a query result.
pub type Rows = Vec<Vec<Option<String>>>;

impl MariadbServer {
    /// The server that the tests of this process share.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<MariadbServer> = LazyLock::new(MariadbServer::start);
        &SHARED
    }

    /// Starts a server on a Unix socket only, so it cannot collide with another test's port.
    pub fn start() -> Self {
        Self::start_on(None)
    }

    /// Starts a server that logs every statement, and also listens on `port` if given.
    pub fn start_on(port: Option<u16>) -> Self {
        Self::start_with(port, &[])
    }

    /// Like `start_on`, with further options for the server.
    pub fn start_with(port: Option<u16>, options: &[&str]) -> Self {
        crate::needs("mysql", cfg!(feature = "mysql"));
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let (process, count) = (process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let folder = storage::parent().join(format!("distlock-mariadb-{process}-{count}"));
        fs::create_dir(&folder).unwrap();
        let mut running = server_command("bash")
            .args(["-c", include_str!("mariadb.sh"), "mariadb.sh"])
            .arg(&folder)
            // Whether commits must survive a crash of the machine.
            .arg(if storage::is_durable() { "1" } else { "0" })
            .arg(port.map(|port| port.to_string()).unwrap_or_default())
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(fs::File::create(folder.join("log")).unwrap())
            .spawn()
            .unwrap();
        let server = Self { folder, _life: running.stdin.take().unwrap() };
        eventually_blocking("the server is ready", START_LIMIT, || {
            let log = || fs::read_to_string(server.folder.join("log")).unwrap_or_default();
            assert!(running.try_wait().unwrap().is_none(), "no server: {}", log());
            try_run(&server.url("mysql"), "SELECT 1").is_ok()
        });
        server
    }

    /// The URL of `database`, as the user root.
    pub fn url(&self, database: &str) -> String {
        let socket = self.socket().display().to_string().replace('/', "%2F");
        format!("mysql://root@localhost/{database}?socket={socket}")
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("socket")
    }

    /// False for MySQL.
    pub fn is_mariadb(&self) -> bool {
        !run(&self.url("mysql"), "SELECT 1 FROM DUAL WHERE VERSION() LIKE '%MariaDB%'").is_empty()
    }

    /// The log of all statements that the server has received.
    pub fn statements(&self) -> String {
        let log = fs::read(self.folder.join("statements")).unwrap();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Restarts the server with the same data.
    pub fn restart(&self) {
        let url = self.url("mysql");
        // A restart empties a MEMORY table, which lets us detect it.
        run(&url, "CREATE TABLE before_restart (one INT) ENGINE = MEMORY");
        run(&url, "INSERT INTO before_restart VALUES (1)");
        // The server may exit before it replies.
        let _ = try_run(&url, "SHUTDOWN");
        eventually_blocking("the server runs again", START_LIMIT, || {
            try_run(&url, "SELECT * FROM before_restart").is_ok_and(|rows| rows.is_empty())
        });
        run(&url, "DROP TABLE before_restart");
    }
}

/// Runs `statements` and returns the rows of the first.
pub fn run(url: &str, statements: &str) -> Rows {
    try_run(url, statements).unwrap()
}

/// Runs `statements` on a separate thread, since the caller may be inside a runtime.
#[cfg(feature = "mysql")]
fn try_run(url: &str, statements: &str) -> mysql_async::Result<Rows> {
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let mut conn = Conn::new(Opts::from_url(url).unwrap()).await?;
                let rows: Vec<Row> = conn.query(statements).await?;
                conn.disconnect().await?;
                Ok(rows.into_iter().map(texts).collect())
            })
        });
        asking.join().unwrap()
    })
}

#[cfg(feature = "mysql")]
fn texts(row: Row) -> Vec<Option<String>> {
    row.unwrap().into_iter().map(mysql_async::from_value).collect()
}

const START_LIMIT: Duration = Duration::from_mins(1);
