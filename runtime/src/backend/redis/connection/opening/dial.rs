//! Connects to a server and authenticates, in the dialect that it or a proxy in front of it speaks.

use std::collections::HashSet;
use std::sync::Arc;

use redis::aio::{AsyncPushSender, MultiplexedConnection};
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionInfo, ErrorKind, ProtocolVersion, RedisConnectionInfo,
    RedisResult, Value,
};

use super::socket::{Socket, Sockets};
use crate::backend::redis::command::error;
use crate::backend::redis::connection::io_task::IoTask;
use crate::util::mutex::Mutex;

/// Opens connections. Its clones share what they learn about each address.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) sockets: Sockets,
    /// The addresses that have answered `HELLO 3` with an error. Hanging up is not remembered: a
    /// server in a failover does that too, so each connection finds out for itself.
    without_resp3: Arc<Mutex<HashSet<String>>>,
}

/// How much of the protocol an address speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Messages arrive as pushes.
    Resp3,
    /// `HELLO 3` gets an error.
    Resp2,
    /// RESP2, through a proxy that hangs up on `HELLO`. twemproxy does so on every command without
    /// a key, but for `AUTH` and `PING`.
    KeysOnly,
}

/// A connection that is authenticated. It is in database 0.
pub(crate) struct Dialed {
    pub(crate) redis: MultiplexedConnection,
    /// The connection ends when this is dropped.
    pub(crate) io_task: IoTask,
    pub(crate) dialect: Dialect,
}

/// Receives a connection's push messages, and is dropped when the connection ends.
pub(crate) type Pushes = Option<Arc<dyn AsyncPushSender>>;

impl Dialer {
    pub(crate) fn new(sockets: Sockets) -> Self {
        Self { sockets, without_resp3: Arc::default() }
    }

    /// Connects and authenticates.
    pub(crate) async fn dial(&self, info: &ConnectionInfo, pushes: Pushes) -> RedisResult<Dialed> {
        let mut dialed = self.negotiate(info, pushes).await?;
        // Nothing has shown yet whether a password is needed. A server that needs one hangs up on
        // a long request, such as a script, and does not say why.
        if dialed.dialect != Dialect::Resp3
            && Login::of(info.redis_settings()).is_none()
            && let Err(error) = ask(&mut dialed.redis, redis::cmd("GET").arg(UNUSED_KEY)).await
            && (error.is_io_error() || error::code(&error) == "NOAUTH")
        {
            return Err(error);
        }
        Ok(dialed)
    }

    /// Connects in the best dialect that the address is not known to refuse.
    async fn negotiate(&self, info: &ConnectionInfo, pushes: Pushes) -> RedisResult<Dialed> {
        let address = info.addr().to_string();
        let lacks_resp3 = self.without_resp3.lock().contains(&address);
        let known = if lacks_resp3 { Dialect::Resp2 } else { Dialect::Resp3 };
        let login = Login::of(info.redis_settings());
        let socket = self.sockets.open(info).await?;
        let error = match begin(socket, known, login, pushes.clone()).await {
            Err(error) if known == Dialect::Resp3 => error,
            outcome => return outcome,
        };
        // Some proxies want `AUTH` before any other command, even one that carries the password.
        let wants_auth = login.is_some() && error::code(&error) == "NOAUTH";
        let dialect = if wants_auth || error::lacks_resp3(&error) {
            Dialect::Resp2
        } else if error.is_connection_dropped() && self.hangs_up_on_hello(info).await {
            Dialect::KeysOnly
        } else {
            return Err(error);
        };
        let dialed = begin(self.sockets.open(info).await?, dialect, login, pushes).await;
        let has_user = login.is_some_and(|login| login.user != DEFAULT_USER);
        let dialed = match dialed {
            Err(error) if dialect == Dialect::KeysOnly && has_user && error.is_io_error() => {
                return Err((ErrorKind::InvalidClientConfig, NO_USERS).into());
            }
            dialed => dialed?,
        };
        if dialect == Dialect::Resp2 {
            self.without_resp3.lock().insert(address);
        }
        Ok(dialed)
    }

    /// Connects and authenticates with `HELLO`, or fails.
    pub(crate) async fn dial_resp3(
        &self,
        info: &ConnectionInfo,
        pushes: Arc<dyn AsyncPushSender>,
    ) -> RedisResult<Dialed> {
        let (socket, login) = (self.sockets.open(info).await?, Login::of(info.redis_settings()));
        begin(socket, Dialect::Resp3, login, Some(pushes)).await
    }

    /// Connects and authenticates without `HELLO`.
    pub(crate) async fn dial_resp2(&self, info: &ConnectionInfo) -> RedisResult<Dialed> {
        let (socket, login) = (self.sockets.open(info).await?, Login::of(info.redis_settings()));
        begin(socket, Dialect::Resp2, login, None).await
    }

    /// Whether a connection that works ends at `HELLO`. A server that restarts, or a load balancer
    /// without one, ends connections too, and must not be taken for such a proxy.
    async fn hangs_up_on_hello(&self, info: &ConnectionInfo) -> bool {
        let Ok(socket) = self.sockets.open(info).await else { return false };
        let Ok(mut dialed) = begin(socket, Dialect::Resp2, None, None).await else {
            return false;
        };
        let works = match ask(&mut dialed.redis, &redis::cmd("PING")).await {
            Ok(_) => true,
            Err(error) => error::code(&error) == "NOAUTH",
        };
        works
            && ask(&mut dialed.redis, redis::cmd("HELLO").arg(2))
                .await
                .is_err_and(|error| error.is_connection_dropped())
    }
}

/// Sends `command`, and turns an error reply into `Err`.
pub(crate) async fn ask(redis: &mut MultiplexedConnection, command: &Cmd) -> RedisResult<Value> {
    redis.send_packed_command(command).await?.extract_error()
}

#[derive(Clone, Copy)]
struct Login<'a> {
    user: &'a str,
    password: &'a str,
}

impl<'a> Login<'a> {
    /// A user without a password authenticates with an empty one, which suits a `nopass` user.
    fn of(settings: &'a RedisConnectionInfo) -> Option<Self> {
        match (settings.username().unwrap_or(DEFAULT_USER), settings.password()) {
            (DEFAULT_USER, None) => None,
            (user, password) => Some(Self { user, password: password.unwrap_or_default() }),
        }
    }
}

/// Starts the protocol on a new socket. The `redis` crate sends only `HELLO`: it would report any
/// reply to `AUTH` as a wrong password, and drop the code of a reply to `SELECT`.
async fn begin(
    stream: Socket,
    dialect: Dialect,
    login: Option<Login<'_>>,
    pushes: Pushes,
) -> RedisResult<Dialed> {
    // Sending the library's name would cost two more commands per connect, and permissions for them.
    let mut settings = RedisConnectionInfo::default().set_skip_set_lib_name();
    // We apply our own timeouts: those of the `redis` crate do not cover every step.
    let mut options = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(PIPELINE_BUFFER);
    if dialect == Dialect::Resp3 {
        settings = settings.set_protocol(ProtocolVersion::RESP3);
        if let Some(Login { user, password }) = login {
            settings = settings.set_username(user).set_password(password);
        }
        if let Some(pushes) = pushes.clone() {
            options = options.set_push_sender(pushes);
        }
    }
    let (mut redis, io) =
        MultiplexedConnection::new_with_config(&settings, stream, options).await?;
    let io_task = IoTask::spawn(Box::pin(async move {
        io.await;
        // Only now can no further request enter the `redis` crate's queue.
        drop(pushes);
    }));
    if let Some(login) = login.filter(|_| dialect != Dialect::Resp3) {
        authenticate(&mut redis, login, dialect).await?;
    }
    Ok(Dialed { redis, io_task, dialect })
}

/// Authenticates by `AUTH`.
async fn authenticate(
    redis: &mut MultiplexedConnection,
    Login { user, password }: Login<'_>,
    dialect: Dialect,
) -> RedisResult<()> {
    let is_default = user == DEFAULT_USER;
    // Proxies without users know only `AUTH password`.
    let name = (!is_default).then_some(user);
    let mut reply = ask(redis, redis::cmd("AUTH").arg(name).arg(password)).await;
    // A server without a password refuses that form, but takes this one as `HELLO` does.
    if is_default && dialect == Dialect::Resp2 && reply.as_ref().is_err_and(error::is_permanent) {
        reply = ask(redis, redis::cmd("AUTH").arg(user).arg(password)).await;
    }
    match reply {
        Ok(_) => Ok(()),
        Err(error) if !is_default && error.to_string().contains("wrong number of arguments") => {
            Err((ErrorKind::InvalidClientConfig, NO_USERS).into())
        }
        // Without the reply's text, which may repeat the password.
        Err(error) if error::is_permanent(&error) && error::code(&error) != "DENIED" => {
            Err((ErrorKind::AuthenticationFailed, "AUTH was refused").into())
        }
        Err(error) => Err(error),
    }
}

pub(crate) const DEFAULT_USER: &str = "default";

const UNUSED_KEY: &str = "distlock:rights";

const NO_USERS: &str = "it takes a password but no user name: leave the user out, as in \
                        redis://:password@host";

/// The capacity of the queue to the I/O task: more requests than are ever sent within a timeout.
/// With a full queue a request would not be sent at its first poll, and could be overtaken. Unused
/// capacity takes no memory.
const PIPELINE_BUFFER: usize = 1 << 24;
