//! A PostgreSQL server for tests, and poolers in front of it.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Once, PoisonError};
use std::time::Duration;
use std::{env, fs};

#[cfg(feature = "postgres")]
use tokio_postgres::{NoTls, SimpleQueryMessage, SimpleQueryRow};

use super::eventually::eventually_blocking;
use super::machine::{remove_variables, server_command};
use super::port::free_port;
#[cfg(not(feature = "postgres"))]
use super::without_drivers::postgres::SimpleQueryRow;
#[cfg(not(feature = "postgres"))]
pub use super::without_drivers::postgres::try_query;
use super::{at_exit, storage};

/// A running server with a Unix socket in its folder. It stops on drop.
#[derive(Debug)]
pub struct PostgresServer {
    folder: PathBuf,
    settings: Vec<String>,
    process: Mutex<Child>,
    pooler: Once,
}

impl PostgresServer {
    /// The server that the tests of this process share. It runs until the process ends.
    pub fn shared() -> Arc<Self> {
        static SHARED: LazyLock<Arc<PostgresServer>> = LazyLock::new(|| {
            let server = PostgresServer::start();
            at_exit::stop(&server.process.lock().unwrap(), "INT", &server.folder);
            Arc::new(server)
        });
        Arc::clone(&SHARED)
    }

    /// The path of `pg_dump` in the servers' version. The one in the PATH may be older, and would then
    /// refuse to dump them.
    pub fn pg_dump() -> PathBuf {
        server_program("pg_dump")
    }

    /// Starts a server on a Unix socket only, so it cannot collide with another test's port.
    pub fn start() -> Self {
        Self::start_with(&["listen_addresses="], &[])
    }

    /// Starts a server with `settings`, after writing the `files` (name, text) that they refer to.
    pub fn start_with(settings: &[&str], files: &[(&str, &str)]) -> Self {
        let mut init = as_postgres(&server_program("initdb"));
        init.args(["--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C.UTF-8"]);
        Self::start_from(init, settings, files)
    }

    /// Starts a standby of this server, which must be from [`start`](Self::start). Its name in
    /// `synchronous_standby_names` is `standby`.
    #[must_use]
    pub fn start_standby(&self) -> Self {
        Self::start_standby_of(&format!("host={}", self.folder.display()), &["listen_addresses="])
    }

    /// Starts a standby with `settings`, of the server at `place`, such as `host=127.0.0.1 port=5433`.
    pub fn start_standby_of(place: &str, settings: &[&str]) -> Self {
        let mut copy = as_postgres(&server_program("pg_basebackup"));
        let primary = format!("{place} user=postgres application_name=standby");
        copy.args(["--checkpoint=fast", "--write-recovery-conf", "--dbname", &primary]);
        Self::start_from(copy, settings, &[])
    }

    /// Starts a server on the data that the program `init` makes.
    fn start_from(mut init: Command, settings: &[&str], files: &[(&str, &str)]) -> Self {
        crate::needs("postgres", cfg!(feature = "postgres"));
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("distlock-postgres-{}-{number}", process::id());
        let folder = storage::parent().join(name);
        fs::create_dir(&folder).unwrap();
        for (name, text) in files {
            fs::write(folder.join(name), text).unwrap();
            // PostgreSQL rejects a private key that other users can read.
            fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o600)).unwrap();
        }
        if rustix::process::getuid().is_root() {
            let own = Command::new("chown").args(["-R", "postgres"]).arg(&folder).status().unwrap();
            assert!(own.success(), "there is no user postgres: install postgresql");
        }
        let data = folder.join("data");
        let made = init.args(["--no-sync", "-D"]).arg(&data).stdout(Stdio::null()).status();
        assert!(made.expect("postgresql is installed").success());
        let settings: Vec<_> = settings.iter().map(ToString::to_string).collect();
        let process = Mutex::new(run(&folder, &settings));
        let server = Self { folder, settings, process, pooler: Once::new() };
        server.wait();
        server
    }

    /// Restarts the server as a standby, which rejects writes.
    pub fn demote(&self) {
        fs::write(self.folder.join("data/standby.signal"), "").unwrap();
        self.restart();
    }

    /// Restarts the server with a fast shutdown, which does not wait for clients.
    pub fn restart(&self) {
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        stop(&mut process);
        *process = run(&self.folder, &self.settings);
        drop(process);
        self.wait();
    }

    /// That of the server's first process, whose children do the work.
    pub fn process_id(&self) -> u32 {
        self.process.lock().unwrap_or_else(PoisonError::into_inner).id()
    }

    /// The URL of a database, as the user postgres.
    pub fn url(&self, database: &str) -> String {
        self.url_at(5432, database)
    }

    /// The URL of a database on the [shared](Self::shared) server, through a pooler that assigns a
    /// session per transaction.
    pub fn pooled_url(database: &str) -> String {
        Self::shared().url_through_pooler(database, POOLED_SESSIONS)
    }

    /// Like [`pooled_url`](Self::pooled_url), for this server. The first call starts the pooler, with
    /// so many `sessions` for each database. It ends with the process.
    pub fn url_through_pooler(&self, database: &str, sessions: usize) -> String {
        self.pooler.call_once(|| {
            let listen = format!("listen_port={POOLER_PORT}");
            at_exit::stop(&start_pooler(&self.folder, &listen, sessions), "KILL", &self.folder);
        });
        let url = self.url_at(POOLER_PORT, database);
        eventually_blocking("the pooler answers", START_LIMIT, || {
            try_query(&url, "SELECT 1").is_ok()
        });
        url
    }

    /// Starts this server's only pooler on a TCP port, and returns its address. The server must be from
    /// [`start`](Self::start). The pooler ends with the process.
    pub fn start_pooler_on_tcp(&self) -> SocketAddr {
        self.start_pooler_on_tcp_with("")
    }

    /// Like [`start_pooler_on_tcp`](Self::start_pooler_on_tcp), with more lines of `settings`. They
    /// must admit the user postgres without TLS or a password.
    pub fn start_pooler_on_tcp_with(&self, settings: &str) -> SocketAddr {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let listen =
            format!("listen_addr={}\nlisten_port={}\n{settings}", address.ip(), address.port());
        at_exit::stop(&start_pooler(&self.folder, &listen, POOLED_SESSIONS), "KILL", &self.folder);
        eventually_blocking("the pooler answers", START_LIMIT, || {
            try_query(&format!("postgres://postgres@{address}/postgres"), "SELECT 1").is_ok()
        });
        address
    }

    /// The URL of a database on the [shared](Self::shared) server, through Pgpool-II. The first call
    /// starts Pgpool-II, which ends with the process.
    pub fn url_through_pgpool(database: &str) -> String {
        static STARTED: Once = Once::new();
        let server = Self::shared();
        STARTED.call_once(|| {
            at_exit::stop(&start_pgpool(&server.folder), "INT", &server.folder);
            let url = server.url_at(PGPOOL_PORT, "postgres");
            eventually_blocking("pgpool answers", START_LIMIT, || {
                try_query(&url, "SELECT 1").is_ok()
            });
        });
        server.url_at(PGPOOL_PORT, database)
    }

    /// The URL of `database` through the Unix socket for `port`.
    pub fn url_at(&self, port: u16, database: &str) -> String {
        format!("postgres://postgres@{}:{port}/{database}", self.host())
    }

    /// The folder of the Unix socket, as a host in a URL.
    pub fn host(&self) -> String {
        self.folder.display().to_string().replace('/', "%2F")
    }

    /// The folder of the Unix socket, and of the files from [`start_with`](Self::start_with).
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn wait(&self) {
        let port = self.settings.iter().find_map(|setting| setting.strip_prefix("port="));
        let url = self.url_at(port.map_or(5432, |port| port.parse().unwrap()), "postgres");
        eventually_blocking("postgres is ready", START_LIMIT, || {
            try_query(&url, "SELECT 1").is_ok()
        });
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        let process = self.process.get_mut().unwrap_or_else(PoisonError::into_inner);
        stop(process);
        let _ = fs::remove_dir_all(&self.folder);
    }
}

fn run(folder: &Path, settings: &[String]) -> Child {
    let mut server = as_postgres(&server_program("postgres"));
    server.arg("-D").arg(folder.join("data")).arg("-k").arg(folder).current_dir(folder);
    let fsync = if storage::is_durable() { "fsync=on" } else { "fsync=off" };
    let usual = ["max_connections=500", fsync];
    for setting in usual.into_iter().chain(settings.iter().map(String::as_str)) {
        server.args(["-c", setting]);
    }
    log_to(&mut server, &folder.join("log")).spawn().unwrap()
}

/// `listen` has the settings that say where the pooler listens, and may override others.
fn start_pooler(folder: &Path, listen: &str, sessions: usize) -> Child {
    let settings = folder.join("pgbouncer.ini");
    let folder = folder.display();
    let text = format!(
        "[databases]\n* = host={folder} user=postgres\n[pgbouncer]\n\
         unix_socket_dir={folder}\nauth_type=any\npool_mode=transaction\nmax_client_conn=1000\n\
         default_pool_size={sessions}\nadmin_users=postgres\n{listen}\n"
    );
    fs::write(&settings, text).unwrap();
    let mut pooler = as_postgres(Path::new("pgbouncer"));
    let pooler = pooler.arg(&settings);
    let log = settings.with_extension("log");
    log_to(pooler, &log).spawn().expect("pgbouncer is installed")
}

fn start_pgpool(folder: &Path) -> Child {
    let settings = folder.join("pgpool.conf");
    let folder = folder.display();
    // Version 4.4 renamed `socket_dir`. Each version ignores the name that it does not know.
    let text = format!(
        "backend_clustering_mode='streaming_replication'\nbackend_hostname0='{folder}'\n\
         backend_port0=5432\nbackend_weight0=1\nsr_check_period=0\nlisten_addresses=''\n\
         port={PGPOOL_PORT}\nsocket_dir='{folder}'\nunix_socket_directories='{folder}'\n\
         pcp_listen_addresses=''\npcp_socket_dir='{folder}'\npid_file_name='{folder}/pgpool.pid'\n\
         logdir='{folder}'\npool_passwd=''\n"
    );
    fs::write(&settings, text).unwrap();
    let mut pgpool = as_postgres(Path::new("pgpool"));
    let pgpool = pgpool.args(["--dont-detach", "--config-file"]).arg(&settings);
    log_to(pgpool, &settings.with_extension("log")).spawn().expect("pgpool2 is installed")
}

fn log_to<'a>(program: &'a mut Command, path: &Path) -> &'a mut Command {
    let log = fs::File::create(path).unwrap();
    program.stdout(log.try_clone().unwrap()).stderr(log)
}

/// Stops `process` with SIGINT, so that it stops its children too. SIGKILL would orphan them.
fn stop(process: &mut Child) {
    let _ = Command::new("kill").args(["-INT", &process.id().to_string()]).status();
    let _ = process.wait();
}

/// The path of a program beside the `postgres` in the PATH, as `tests/run --server` sets it. Debian
/// keeps its servers out of the PATH.
fn server_program(name: &str) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let in_path = env::split_paths(&path).find_map(|it| it.join("postgres").canonicalize().ok());
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = || versions.map(|version| version.path().join("bin/postgres")).max();
    in_path.or_else(newest).map_or_else(|| name.into(), |server| server.with_file_name(name))
}

/// The command for a program that refuses to run as root: root runs it as the user postgres.
fn as_postgres(program: &Path) -> Command {
    let is_root = rustix::process::getuid().is_root();
    let mut command = server_command(if is_root { Path::new("setpriv") } else { program });
    if is_root {
        command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]).arg(program);
    }
    // `PGPORT` would move the server, and `PGHOSTADDR` would lead a standby to another primary.
    remove_variables(&mut command, "PG");
    command
}

pub fn query(url: &str, statements: &str) -> Vec<SimpleQueryRow> {
    try_query(url, statements).unwrap()
}

/// Runs statements, on a thread of its own since the caller may be on a runtime.
#[cfg(feature = "postgres")]
pub fn try_query(
    url: &str,
    statements: &str,
) -> Result<Vec<SimpleQueryRow>, tokio_postgres::Error> {
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
                tokio::spawn(connection);
                let answer = client.simple_query(statements).await?;
                let rows = answer.into_iter().filter_map(|message| match message {
                    SimpleQueryMessage::Row(row) => Some(row),
                    _ => None,
                });
                Ok(rows.collect())
            })
        });
        asking.join().unwrap()
    })
}

const START_LIMIT: Duration = Duration::from_mins(1);

const POOLER_PORT: u16 = 6432;
const PGPOOL_PORT: u16 = 9999;

/// How many sessions the pooler has for all clients of a database.
pub const POOLED_SESSIONS: usize = 5;
