//! Sends a request again in another form, if the server does not know its command or script.
//!
//! Other requests may overtake a resent acquire, but the same owner's release cannot. The resend comes
//! from the acquire's own future, and the release is sent only after that future has ended or was dropped.

use std::pin::pin;

use redis::{Cmd, RedisError, RedisResult, Value};

use super::state::RequestInFlight;
use super::{Connection, Failure, SendMode};
use crate::backend::StoreResult;
use crate::backend::redis::command::error;
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::script::Script;
use crate::backend::redis::server::{Fact, Trust};

impl Connection {
    /// Resends `request` if another form of it can avoid `error`. Otherwise fails with `error`.
    pub(super) async fn fall_back<'a>(
        &'a self,
        request: &Request,
        mode: SendMode,
        mut error: RedisError,
        mut pending: RequestInFlight<'a>,
    ) -> Result<Value, Failure> {
        let missing = request.called().filter(|_| error::is_unknown_script(&error));
        if missing.is_some_and(|script| !self.claim_to_send(script, pending.sent.number)) {
            match self.send_again(&request.command, mode, &mut pending).await? {
                // The call with the text may have been cancelled, or a proxy sent it elsewhere.
                Err(again) => error = again,
                reply => return self.finish(pending, reply),
            }
        }
        let for_reader =
            || request.for_reader(&error).filter(|_| self.server.has_read_only_scripts());
        let Some(mut command) = request.fallback(&error).or_else(for_reader) else {
            return self.finish(pending, Err(error));
        };
        if error::is_syntax_error(&error) {
            self.server.note_trust(Trust::Script);
        }
        if let Some(script) = missing.filter(|_| self.server.is(Fact::LacksEval)) {
            let loaded = self.send_again(&script.load(), SendMode::Plain, &mut pending).await?;
            if loaded.is_err() {
                return self.finish(pending, loaded);
            }
            command.clone_from(&request.command);
        }
        let reply = self.send_again(&command, mode, &mut pending).await?;
        self.finish(pending, reply)
    }

    /// Sends `command` as a new request, which replaces `pending`. Only at its new place in the line do
    /// the replies to the requests ahead of it postpone its timeout.
    async fn send_again<'a>(
        &'a self,
        command: &Cmd,
        mode: SendMode,
        pending: &mut RequestInFlight<'a>,
    ) -> StoreResult<RedisResult<Value>> {
        pending.answered();
        *pending = self.state.begin()?;
        pending.wait(pin!(self.round_trip(command, mode))).await
    }

    /// Request number `failed` has found `script` missing. Returns whether its caller must send the text,
    /// because no other call has done so since that request. So a burst sends the text once.
    fn claim_to_send(&self, script: &'static Script, failed: u64) -> bool {
        let (next, mut sent) = (self.state.in_flight.next_number(), self.sent_scripts.lock());
        let carried_by = sent.entry(script.hash()).or_default();
        let must_send = *carried_by <= failed;
        if must_send {
            *carried_by = next;
        }
        must_send
    }
}
