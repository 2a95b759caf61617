//! Blocking Redis commands that survive signals.
//!
//! A read with a timeout fails with `EINTR` when a signal arrives, for example because a child has
//! exited. The blocking connection of the crate `redis` then gives up on the reply, and sending the
//! command again could run it twice.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redis::{Parser, RedisResult, Value};

/// Runs a command on a new connection, after authenticating if there is a `password`. `limit` is the
/// timeout for connecting, and for each read.
pub(crate) fn query(
    address: SocketAddr,
    password: Option<&str>,
    words: &[&str],
    limit: Duration,
) -> RedisResult<Value> {
    let stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    let exchange = |words: &[&str]| {
        (&stream).write_all(&redis::cmd(words[0]).arg(&words[1..]).get_packed_command())?;
        Parser::new().parse_value(Uninterrupted(&stream))
    };
    if let Some(password) = password {
        exchange(&["AUTH", password])?.extract_error()?;
    }
    exchange(words)
}

struct Uninterrupted<'a>(&'a TcpStream);

impl Read for Uninterrupted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}
