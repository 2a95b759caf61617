//! The simulated Redis and a real one get the same commands, and must answer alike.
//!
//! Their clocks differ by the time that the test takes, so long numbers are compared in ticks. Of an
//! error only the code is compared, since its words change with the version.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use redis::{Parser, Value};
use simulated_redis::{ConnectionId, Server};
use testkit::RedisServer;

use crate::workload::{CHANNEL, JAVA_LOCK, LOCKS, MEMBERS, TICK_MS, Workload, side_keys};

#[test]
fn our_scripts_answer_publish_and_store_alike() {
    let mut pair = Pair::start();
    for seed in 0..8 {
        pair.empty();
        let mut workload = Workload::new(seed);
        for _ in 0..200 {
            let call = workload.call();
            if pair.has_version_7 || call.script != "PERMISSIONS" {
                pair.compare(&call.words(), &format!("seed {seed}: {call:?}"));
            }
            // What time and other programs do.
            let (lock, member) = (workload.lock(), workload.pick(&MEMBERS));
            let [_, waiters, holders] = side_keys(lock);
            match workload.random.u8(..50) {
                0..3 => pair.send(&format!("ZADD {holders} XX 1 {member}")),
                3..6 => pair.send(&format!("HDEL {waiters} {member}")),
                6..9 => pair.send(&format!("DEL {lock} {holders}")),
                9 => pair.send(&format!("SET {lock} foreign")),
                10 => pair.send(&format!("HSET {lock} foreign 1")),
                _ => {}
            }
        }
    }
}

#[test]
fn plain_commands_answer_and_store_alike() {
    let mut pair = Pair::start();
    let mut workload = Workload::new(0);
    let of_7 = if pair.has_version_7 { OF_VERSION_7 } else { "" };
    let commands: Vec<_> = COMMANDS.split(',').chain(of_7.split_terminator(',')).collect();
    for _ in 0..1000 {
        let words = workload.pick(&commands).split_whitespace().map(|word| match word {
            "key" => workload.pick(&LOCKS),
            "word" => workload.pick(&["1", "x", "y", "é"]),
            "index" => workload.pick(&["0", "1", "-1", "-2", "9", "-9", "x"]),
            "score" => workload.pick(&["1", "2", "1.5", "-3", "x"]),
            "ms" => workload.pick(&["5000000", "5000000", "0", "-1", "1.5", "05"]),
            "id" => workload.pick(&["0-0", "5-1", "5-2", "6-0"]),
            word => word,
        });
        pair.send(&words.collect::<Vec<_>>().join(" "));
    }
}

#[test]
fn transactions_and_a_full_memory_are_alike() {
    let mut pair = Pair::start();
    for is_full in [false, true] {
        pair.real_server.run::<()>(&[
            "CONFIG",
            "SET",
            "maxmemory",
            if is_full { "1" } else { "0" },
        ]);
        pair.simulated.set_full(is_full);
        // The second command fails. A full server gets one that needs memory, as all those in the library's
        // transaction do: only older servers refuse to queue the others.
        let failing = if is_full { "XADD a NOMKSTREAM MAXLEN 0 5-3 x x" } else { "HLEN a" };
        let commands = ["MULTI", "SET a 1", failing, "INCR a", "EXEC", "HSET b x 1", "DEL b"];
        let commands = commands.map(|command| command.split(' ').map(str::to_owned).collect());
        pair.compare_all(commands.into(), "a transaction");
        for first in ["GET", "DEL"] {
            // Redis 6.2 puts the script's position before the error's code.
            let script = format!(
                "redis.call('{first}', 'none') local reply = redis.pcall('INCR', 'a') \
                 return type(reply) == 'table' and reply.err:match('OOM') or reply"
            );
            pair.compare(&["EVAL", &script, "0"], &script);
        }
    }
}

#[test]
fn values_pass_between_lua_and_redis_alike() {
    let mut pair = Pair::start();
    pair.send("ZADD b 1.5 x 2 y");
    let of_7 = if pair.has_version_7 { RAISING } else { &[] };
    for script in CONVERTING.iter().chain(of_7) {
        pair.compare(&["EVAL", script, "1", "a", "7"], script);
    }
    pair.compare(&["SCRIPT", "LOAD", "return 1"], "loading");
    pair.send("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0");
    pair.send("EVALSHA ffffffffffffffffffffffffffffffffffffffff 0");
}

struct Pair {
    real_server: RedisServer,
    real: TcpStream,
    has_version_7: bool,
    simulated: Server,
    id: ConnectionId,
    began: Duration,
}

impl Pair {
    fn start() -> Self {
        let (real_server, mut simulated) = (RedisServer::start(), Server::new());
        let real = TcpStream::connect(real_server.address()).unwrap();
        let info: String = real_server.run(&["INFO", "server"]);
        let (id, has_version_7) = (simulated.connect(), !info.contains("redis_version:6."));
        let began = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        let mut pair = Self { real_server, real, has_version_7, simulated, id, began };
        pair.exchange(&[vec!["HELLO".to_owned(), "3".to_owned()]]);
        pair.send(&format!("SUBSCRIBE {CHANNEL}"));
        pair.send("PSUBSCRIBE n?ws:*");
        pair
    }

    fn empty(&mut self) {
        self.real_server.run::<()>(&["FLUSHALL"]);
        self.simulated.flush_data();
    }

    fn send(&mut self, command: &str) {
        self.compare(&command.split(' ').collect::<Vec<_>>(), command);
    }

    fn compare(&mut self, words: &[impl AsRef<str>], what: &str) {
        self.compare_all(vec![words.iter().map(|word| word.as_ref().to_owned()).collect()], what);
    }

    /// Compares the replies and messages, and then what the keys hold.
    fn compare_all(&mut self, mut commands: Vec<Vec<String>>, what: &str) {
        let named = LOCKS.into_iter().chain([JAVA_LOCK, "counter", "roll"]).map(str::to_owned);
        for key in named.chain(LOCKS.into_iter().flat_map(side_keys)) {
            for read in ["GET", "PTTL", "HSCAN 0", "ZRANGE 0 -1 WITHSCORES"] {
                let mut words: Vec<_> = read.split(' ').map(str::to_owned).collect();
                words.insert(1, key.clone());
                commands.push(words);
            }
        }
        let [real, simulated] = self.exchange(&commands);
        for (number, (real, simulated)) in real.iter().zip(&simulated).enumerate() {
            assert_eq!(simulated, real, "answer {number} after {what}");
        }
        assert_eq!(simulated.len(), real.len(), "{what}");
    }

    fn exchange(&mut self, commands: &[Vec<String>]) -> [Vec<String>; 2] {
        let mut pipeline = redis::pipe();
        for words in commands {
            pipeline.cmd(&words[0]).arg(&words[1..]);
        }
        let bytes = pipeline.cmd("PING").get_packed_pipeline();
        self.real.write_all(&bytes).unwrap();
        self.simulated.receive(self.id, &bytes, self.began);
        let output = self.simulated.take_output().into_iter().flat_map(|(_, bytes)| bytes);
        [self.answers(&self.real), self.answers(&output.collect::<Vec<_>>()[..])]
    }

    /// The replies up to `PONG`, and then the messages: versions differ in which comes first.
    fn answers(&self, mut bytes: impl Read) -> Vec<String> {
        let (mut parser, mut replies, mut messages) = (Parser::new(), Vec::new(), Vec::new());
        loop {
            match parser.parse_value(&mut bytes).unwrap() {
                Value::SimpleString(word) if word == "PONG" => return [replies, messages].concat(),
                message @ Value::Push { .. } => messages.push(self.in_ticks(&shown(&message))),
                reply => replies.push(self.in_ticks(&shown(&reply))),
            }
        }
    }

    fn in_ticks(&self, text: &str) -> String {
        let ticks = |ms: u64| (ms + TICK_MS / 2) / TICK_MS;
        let began_ms = self.began.as_millis() as u64;
        let runs = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        let runs = runs.map(|run| str::from_utf8(run).unwrap());
        runs.map(|run| match run.parse::<u64>() {
            Ok(token) if token > 1000 * began_ms => "a token".to_owned(),
            Ok(ms) if ms > began_ms => format!("tick {}", ticks(ms - began_ms)),
            Ok(ms) if ms > TICK_MS / 2 => format!("{} ticks", ticks(ms)),
            _ => run.to_owned(),
        })
        .collect()
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", "))
        }
        Value::ServerError(error) => format!("error {}", error.code()),
        value => format!("{value:?}"),
    }
}

const COMMANDS: &str = "DEL key, DEL key key, EXISTS key key, MGET key key, TYPE key, INCR key,
    SET key word, SET key word NX PX ms, SET key word XX PX ms, SET key word GET,
    SET key word KEEPTTL, PEXPIRE key ms, HSET key word word, HSET key word word, HGET key word,
    HDEL key word word, HEXISTS key word, HLEN key, ZADD key score word score word,
    ZADD key NX score word, ZADD key XX score word, ZADD key GT score word, ZREM key word,
    ZRANK key word, ZSCORE key word, ZRANGE key index index, ZREVRANGE key index index WITHSCORES,
    XADD key MAXLEN 0 id x x, XADD key NOMKSTREAM MAXLEN 0 5-3 x x, PUBLISH news:1 word,
    PUBLISH other word, SCAN 0 MATCH \\a* COUNT 100 TYPE string, STRLEN key";
const OF_VERSION_7: &str =
    "SET key word NX GET PX ms, PEXPIRE key 9000000 GT, PEXPIRE key 2000000 LT, PEXPIRETIME key";

const CONVERTING: &[&str] = &[
    "return {true, false, 1.9, -1.9, 'x', {}, {{1}}, nil, 3}",
    "return false",
    "return",
    "return {KEYS[1], ARGV[1] + 1, type(ARGV[1])}",
    "return {ok = 'FINE'}",
    "return redis.error_reply('FENCE it is no stream')",
    "return redis.call('SET', 'a', 1.5)",
    "return redis.call('SET', 'a', 99999).ok",
    "redis.call('SET', 'a', 2 ^ 48) return #redis.call('GET', 'a')",
    "return {type(redis.call('GET', 'none')), type(redis.call('PTTL', 'none'))}",
    "return {redis.call('ZRANGE', 'b', 0, -1, 'WITHSCORES'), redis.call('ZSCORE', 'b', 'x')}",
    "return {#redis.call('TIME'), type(redis.call('TIME')[1])}",
    "return redis.pcall('GET', 'b')",
    "return {redis.pcall('GET', 'b'), redis.pcall('GET', 'b').err}",
];
const RAISING: &[&str] = &[
    "return redis.call('GET', 'b')",
    "return {pcall(redis.call, 'GET', 'b')}",
    "return redis.pcall('SET', 'a', {})",
    "redis.call('SET', 'a', 'kept') error('stop')",
    "error({err = 'CODE text'})",
    "return unknown",
    "unknown = 1",
    "return (",
];
