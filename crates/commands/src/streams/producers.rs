//! Idempotent producers: `XADD … IDMP` and `XCFGSET`.

use std::borrow::Cow;

use quorate_keyspace::{ProducerRetention, Scope};
use quorate_resp::Reply;
use sha2::{Digest, Sha256};

use crate::{Args, Error, Write};

const SECONDS_MAX: i64 = 86_400;
const MESSAGES_MAX: i64 = 10_000;

/// A producer ID, and the message's idempotent ID if it is explicit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idempotency<'a> {
    pub(super) producer: &'a [u8],
    message: Option<&'a [u8]>,
}

impl<'a> Idempotency<'a> {
    /// Parses `IDMP` or `IDMPAUTO` at `at`, and also returns its number of values. Returns `None` for other options.
    pub(super) fn from_option(args: Args<'a>, at: usize) -> Result<Option<(Idempotency<'a>, usize)>, Error> {
        let more = args.len() - 1 - at;
        let text = |at: usize, what: &'static str| {
            let text = args.at(at);
            if text.is_empty() { Err(Error::text(what)) } else { Ok(text) }
        };
        if args.is(at, "IDMP") && more >= 2 {
            let producer = text(at + 1, "ERR IDMP requires a non-empty producer ID")?;
            let message = Some(text(at + 2, "ERR IDMP requires a non-empty idempotent ID")?);
            return Ok(Some((Idempotency { producer, message }, 2)));
        }
        if args.is(at, "IDMPAUTO") && more >= 1 {
            let producer = text(at + 1, "ERR IDMPAUTO requires a non-empty producer ID")?;
            return Ok(Some((Idempotency { producer, message: None }, 1)));
        }
        Ok(None)
    }

    /// Returns the explicit idempotent ID, or an order-independent hash of the fields and values.
    pub(super) fn message(self, pairs: &[&'a [u8]]) -> Cow<'a, [u8]> {
        if let Some(message) = self.message {
            return Cow::Borrowed(message);
        }
        let mut digests: Vec<[u8; 32]> = pairs
            .chunks(2)
            .map(|pair| {
                let mut digest = Sha256::new();
                for text in pair {
                    digest.update((text.len() as u64).to_le_bytes());
                    digest.update(text);
                }
                digest.finalize().into()
            })
            .collect();
        digests.sort_unstable();
        Cow::Owned(Sha256::digest(digests.concat())[..16].to_vec())
    }
}

/// `XCFGSET key [IDMP-DEFAULT_DURATION seconds] [IDMP-MAXSIZE messages]`
pub(crate) fn xcfgset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (mut seconds, mut messages_max) = (None, None);
    if args.len() == 2 {
        return Err(Error::text("ERR At least one parameter must be specified"));
    }
    for at in (2..args.len()).step_by(2) {
        let (setting, name, most) = match () {
            () if args.is(at, "IDMP-DURATION") => (&mut seconds, "IDMP-DURATION", SECONDS_MAX),
            () if args.is(at, "IDMP-MAXSIZE") => (&mut messages_max, "IDMP-MAXSIZE", MESSAGES_MAX),
            () => return Err(Error::Syntax),
        };
        if at + 1 == args.len() {
            return Err(Error::Syntax);
        }
        let number = args.integer(at + 1)?;
        if !(1..=most).contains(&number) {
            return Err(Error::text(format!("ERR {name} must be between 1 and {most}")));
        }
        *setting = Some(number as u64);
    }
    let key = &args[1];
    let stream = write.stream(key)?.ok_or(Error::NoSuchKey)?;
    let before =
        stream.producers().map_or_else(ProducerRetention::default, |producers| producers.retention());
    let memory = ProducerRetention {
        seconds: seconds.unwrap_or(before.seconds),
        messages_max: messages_max.unwrap_or(before.messages_max),
    };
    write.edit_stream(key, Scope::Value, |stream| stream.producers_mut().set_retention(memory));
    reply.ok();
    Ok(())
}
