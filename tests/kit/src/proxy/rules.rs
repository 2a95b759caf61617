//! The faults to inject: the state of the network, and the rules for single requests.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;

use super::gate::GateWaiter;

/// State shared by the `Proxy` handle and its connections.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Whether bytes are forwarded as they arrive, without being parsed into frames.
    is_blind: bool,
    rules: Mutex<Rules>,
    state: watch::Sender<State>,
}

/// The current state of the network. Each connection compares the counters with the values they had
/// when it was accepted.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) accepted: usize,
    pub(super) blackhole: bool,
    /// How often `Proxy::blackhole` was called.
    pub(super) holes: usize,
    /// How often all connections were cut.
    pub(super) cuts: usize,
    /// Whether the last cut is a reset.
    pub(super) reset: bool,
    pub(super) stalled: bool,
    /// The server for new connections, if it differs from the initial server.
    pub(super) upstream: Option<SocketAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) delay_requests: Duration,
    pub(super) delay_replies: Duration,
    pub(super) bytes_per_second: Option<u32>,
    /// The idle time after which a connection dies.
    pub(super) forget_idle: Option<Duration>,
    pub(super) requests: Vec<String>,
    pub(super) swallowed_greetings: Vec<Vec<u8>>,
    pub(super) includes_self_test: bool,
    next: Vec<(Vec<String>, RequestFault)>,
    /// Whether a rule was added that delays or holds a single request or reply. Until `heal`, a
    /// `PING` then cuts its connection, because the library considers a slow connection dead if a
    /// `PING` succeeds on another connection.
    is_slow: bool,
    /// Fake replies for all matching requests, until `heal`.
    replies: Vec<(Vec<String>, Vec<u8>)>,
}

/// A fault for one request or its reply.
#[derive(Debug)]
pub(super) enum RequestFault {
    Answer(Vec<u8>),
    CutReply,
    CutRequest,
    DelayReply(Duration),
    DelayRequest(Duration),
    HoldReply(GateWaiter),
    HoldRequest(GateWaiter),
    Silence,
}

impl Shared {
    pub(super) fn new(is_blind: bool) -> Self {
        Self { is_blind, ..Self::default() }
    }

    pub(super) fn is_blind(&self) -> bool {
        self.is_blind
    }

    pub(super) fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().expect("nothing panics under this lock")
    }

    pub(super) fn state(&self) -> watch::Ref<'_, State> {
        self.state.borrow()
    }

    pub(super) fn watch(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(change);
    }
}

impl Rules {
    pub(super) fn add(&mut self, command: &str, fault: RequestFault) {
        use RequestFault::{DelayReply, DelayRequest, HoldReply, HoldRequest};
        self.is_slow |=
            matches!(fault, DelayReply(_) | DelayRequest(_) | HoldReply(_) | HoldRequest(_));
        self.next.push((words_of(command), fault));
    }

    pub(super) fn answer_all(&mut self, command: &str, reply: Vec<u8>) {
        self.replies.push((words_of(command), reply));
    }

    /// Logs a request and returns its fault, consuming the oldest one-time rule that matches.
    pub(super) fn meet(&mut self, words: &[String]) -> Option<RequestFault> {
        self.requests.push(words.iter().map(|word| shortened(word)).collect::<Vec<_>>().join(" "));
        if !self.includes_self_test && words.iter().any(|word| is_key_of_self_test(word)) {
            return None;
        }
        let meets = |rule: &[String]| {
            rule.len() <= words.len()
                && rule.iter().zip(words).all(|(rule, word)| rule.eq_ignore_ascii_case(word))
        };
        match self.next.iter().position(|(rule, _)| meets(rule)) {
            Some(index) => Some(self.next.remove(index).1),
            None if self.is_slow && words == ["PING"] => Some(RequestFault::CutRequest),
            None => {
                let reply = self.replies.iter().find(|(rule, _)| meets(rule));
                reply.map(|(_, reply)| RequestFault::Answer(reply.clone()))
            }
        }
    }

    pub(super) fn heal(&mut self) {
        let requests = std::mem::take(&mut self.requests);
        *self = Self { requests, ..Self::default() };
    }
}

fn is_key_of_self_test(word: &str) -> bool {
    let is_of_probe = [":probe", ":rights", ":route"].iter().any(|end| word.ends_with(end));
    word.starts_with("distlock:") && (is_of_probe || word.contains(":rehearsal:"))
}

fn words_of(command: &str) -> Vec<String> {
    command.split_whitespace().map(str::to_owned).collect()
}

/// Truncates a word for the request log: a word can be a whole script.
fn shortened(word: &str) -> Cow<'_, str> {
    match word.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => Cow::Owned(format!("{}...", &word[..end])),
        None => Cow::Borrowed(word),
    }
}

const SHOWN_CHARACTERS: usize = 100;
