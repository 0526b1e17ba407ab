//! The replies of a script's commands, and the memory that they occupy outside Lua.
//!
//! Below [`State::SCRIPT_ROLLBACK`] every reply is kept until the script ends, because the script may have to run again on
//! a fresh Lua state.
//! Invariant: the counts follow from the replies' contents, so they are the same on every node.

use bytes::{Bytes, BytesMut};
use quorate_resp::{Protocol, Reply, Value};

use crate::key_search::all_keys;
use crate::{Args, Command, Error, Flag, State};

/// The overhead of a decoded element.
const ELEMENT_BYTES: usize = 56;
/// The overhead of a retained reply or a notification.
const RECORD_BYTES: usize = 64;
/// Longer replies are not copied out of the buffer.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The reply buffer for a script's commands, and the script's memory accounting.
pub(super) struct Replies {
    reply: Reply,
    feature_level: u32,
    retained_bytes: usize,
    /// The accounted size of the Lua heap and the current command's arguments.
    pub(super) heap_bytes: usize,
}

impl Replies {
    pub(super) fn new(state: &State) -> Replies {
        let feature_level = state.feature_level;
        Replies { reply: Reply::new(Protocol::Resp2), feature_level, retained_bytes: 0, heap_bytes: 0 }
    }

    /// Counts memory that stays allocated until the script ends.
    pub(super) fn retain(&mut self, bytes: usize) {
        self.retained_bytes = self.retained_bytes.saturating_add(bytes);
    }

    fn retain_reply(&mut self, bytes: usize) {
        if self.feature_level < State::SCRIPT_ROLLBACK {
            self.retain(RECORD_BYTES + bytes);
        }
    }

    pub(super) fn retained_bytes(&self) -> usize {
        self.retained_bytes
    }

    /// Returns the script's total memory outside the keyspace.
    pub(super) fn occupied_bytes(&self) -> usize {
        self.retained_bytes.saturating_add(self.heap_bytes)
    }

    /// Runs a command and decodes its reply, which may take `bytes_max` bytes.
    pub(super) fn run(
        &mut self,
        command: &Command,
        resp3: bool,
        bytes_max: usize,
        run: impl FnOnce(&mut Reply) -> Result<(), Error>,
    ) -> Result<Value, Error> {
        self.reply.set_protocol(if resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        let elements_before = self.reply.elements();
        let outcome = self.reply.bounded(bytes_max, run);
        let bytes = self.reply.len() + self.reply.elements().wrapping_sub(elements_before) * ELEMENT_BYTES;
        let error = match outcome {
            Some(Ok(())) if bytes <= bytes_max => {
                self.retain_reply(bytes);
                let bytes = self.reply.take();
                if bytes.len() > COPIED_BYTES_MAX {
                    // The buffer is no longer shared then, and is decoded without a copy.
                    self.reply = Reply::new(Protocol::Resp2);
                }
                return Ok(decode(bytes));
            }
            Some(Err(error)) => error,
            Some(Ok(())) | None => {
                if command.is_write() {
                    // The command has taken effect, so the script must not see an error and continue. This ends it.
                    self.retain(usize::MAX);
                }
                Error::MemoryCeiling
            }
        };
        self.reply = Reply::new(Protocol::Resp2);
        self.retain_reply(error.for_script(self.feature_level).to_string().len());
        Err(error)
    }

    /// An error as the script gets it.
    pub(super) fn error_value(&self, error: &Error) -> Value {
        Value::Error(Bytes::from(error.for_script(self.feature_level).to_string()))
    }
}

/// The memory of the Pub/Sub message or the keyspace events of a write, which is held until the entry is applied. It
/// counts on every node, whether or not anybody listens there.
pub(super) fn notification_bytes(command: &Command, args: Args<'_>, wants_events: bool) -> usize {
    if command.flags.has(Flag::Pubsub) {
        return RECORD_BYTES + args.from(1).iter().map(|arg| arg.len()).sum::<usize>();
    }
    if !wants_events {
        return 0;
    }
    all_keys(command, args).iter().map(|key| RECORD_BYTES + args[key.index].len()).sum()
}

fn decode(bytes: Bytes) -> Value {
    let mut bytes = bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    match Value::decode(&mut bytes) {
        Ok(Some(value)) => value,
        // The reply exceeds a decoder limit such as depth. No command writes such a reply.
        _ => Value::Error(Bytes::from_static(b"ERR reply is too large for a script")),
    }
}
