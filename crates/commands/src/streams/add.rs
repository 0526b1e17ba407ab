//! `XADD`, and the trimming options that it shares with `XTRIM`.

use quorate_keyspace::{
    DbIndex, ENTRY_BYTES_MAX, End, Place, Producers, Scope, StreamEntries, StreamId, StreamValue, Trim,
    TrimTo, Value,
};
use quorate_resp::Reply;

use super::producers::Idempotency;
use super::references::DeletePolicy;
use super::{id, write_id};
use crate::context::check_option_level;
use crate::{Args, Error, EventClass, State, Write};

/// The options of `XADD` and `XTRIM`.
#[derive(Debug)]
pub(super) struct Options<'a> {
    pub(super) trim: Option<Trim>,
    /// The policy for entries that consumer groups refer to.
    pub(super) references: DeletePolicy,
    no_create: bool,
    /// The `IDMP` or `IDMPAUTO` option.
    idempotency: Option<Idempotency<'a>>,
    /// The index of the first argument after the options.
    next: usize,
}

/// The default `LIMIT` of an approximate trim, in blocks.
const BLOCKS_DEFAULT: u64 = 100;
/// The default `LIMIT` in entries if blocks have no entry limit, and its cap.
const LIMIT_DEFAULT: u64 = 10_000;
const LIMIT_MAX: u64 = 1_000_000;

impl<'a> Options<'a> {
    pub(super) fn parse(state: &State, args: Args<'a>, adds: bool) -> Result<Options<'a>, Error> {
        let mut trim: Option<Trim> = None;
        let mut limit = None;
        let mut no_create = false;
        let mut references = None;
        let mut idempotency = None;
        let mut i = 2;
        while i < args.len() {
            let more = args.len() - 1 - i;
            if adds && &args[i] == b"*" {
                break;
            } else if (args.is(i, "MAXLEN") || args.is(i, "MINID")) && more > 0 {
                if trim.is_some() {
                    return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
                }
                let by_len = args.is(i, "MAXLEN");
                let approximate = more >= 2 && &args[i + 1] == b"~";
                i += 1 + usize::from(more >= 2 && matches!(&args[i + 1], b"~" | b"="));
                let to = if by_len {
                    TrimTo::Len(positive(args, i, "MAXLEN")?)
                } else {
                    TrimTo::Id(id::strict(&args[i], 0)?)
                };
                trim = Some(Trim { to, approximate, limit: 0 });
            } else if args.is(i, "LIMIT") && more > 0 {
                i += 1;
                limit = Some(positive(args, i, "LIMIT")?);
            } else if adds && args.is(i, "NOMKSTREAM") {
                no_create = true;
            } else if adds && let Some((found, values)) = Idempotency::from_option(args, i)? {
                check_option_level(state, "xadd", "IDMP")?;
                if idempotency.replace(found).is_some() {
                    return Err(Error::text("ERR IDMP/IDMPAUTO specified multiple times"));
                }
                i += values;
            } else if let Some((option, choice)) = DeletePolicy::from_option(&args[i])
                && references.is_none()
            {
                check_option_level(state, if adds { "xadd" } else { "xtrim" }, option)?;
                references = Some(choice);
            } else if adds {
                break;
            } else {
                return Err(Error::Syntax);
            }
            i += 1;
        }
        if adds && i < args.len() && &args[i] != b"*" {
            // An invalid ID is reported before errors in the options.
            id::new(&args[i], 0)?;
            if idempotency.is_some() {
                return Err(Error::text("ERR IDMP/IDMPAUTO can be used only with auto-generated IDs"));
            }
        }
        match &mut trim {
            None if limit.is_some_and(|limit| limit > 0) => {
                return Err(syntax("LIMIT cannot be used without specifying a trimming strategy"));
            }
            None if limit.is_some() && adds => {
                return Err(syntax("LIMIT cannot be used without the special ~ option"));
            }
            None if !adds => return Err(syntax("XTRIM must be called with a trimming strategy")),
            None => {}
            Some(trim) if trim.approximate => trim.limit = limit.unwrap_or_else(|| default_limit(state)),
            Some(_) if limit.is_some() => {
                return Err(syntax("LIMIT cannot be used without the special ~ option"));
            }
            Some(_) => {}
        }
        let references = references.unwrap_or(DeletePolicy::Keep);
        Ok(Options { trim, references, no_create, idempotency, next: i })
    }
}

/// Whether an `XADD` trims so few entries that it is short.
pub(crate) fn trims_little(state: &State, db: DbIndex, args: Args<'_>) -> bool {
    const ENTRIES_MAX: usize = 1000;
    let Ok(Options { trim: Some(trim), .. }) = Options::parse(state, args, true) else { return true };
    let stream = state.keyspace.db(db).stored(&args[1]).and_then(|entry| entry.value().as_stream());
    stream.map(StreamValue::entries).is_none_or(|entries| match trim.to {
        TrimTo::Len(len) => (entries.len() as u64).saturating_sub(len) <= ENTRIES_MAX as u64,
        TrimTo::Id(id) => entries.range(StreamId::MIN, id).nth(ENTRIES_MAX).is_none(),
    })
}

fn default_limit(state: &State) -> u64 {
    match BLOCKS_DEFAULT.saturating_mul(state.settings.stream_node_max_entries() as u64) {
        0 => LIMIT_DEFAULT,
        limit => limit.min(LIMIT_MAX),
    }
}

fn positive(args: Args<'_>, i: usize, name: &str) -> Result<u64, Error> {
    let number = args.integer(i)?;
    u64::try_from(number).map_err(|_| Error::text(format!("ERR The {name} argument must be >= 0.")))
}

fn syntax(what: &str) -> Error {
    Error::text(format!("ERR syntax error, {what}"))
}

/// `XADD key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer|IDMP producer message]
/// [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]`
pub(crate) fn xadd(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let options = Options::parse(write.state, args, true)?;
    let pairs = args.from(options.next + 1);
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(Error::WrongArity("xadd".into()));
    }
    let requested = match args.at(options.next) {
        b"*" => None,
        text => Some(id::new(text, 0)?),
    };
    if requested == Some((StreamId::MIN, true)) {
        return Err(Error::text("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let key = &args[1];
    let stream = write.stream(key)?;
    if stream.is_none() && options.no_create {
        reply.null();
        return Ok(());
    }
    let message = options.idempotency.map(|idempotency| (idempotency.producer, idempotency.message(pairs)));
    let is_legacy = write.state.feature_level < State::LOWERED_STREAM_IDS;
    let find = if is_legacy { Producers::find_legacy } else { Producers::find };
    if let Some((producer, message)) = &message
        && let Some(known) = stream.and_then(|stream| find(stream.producers()?, producer, message, write.now))
    {
        write.edit_stream_metadata(key, Scope::Value, |stream| stream.producers_mut().record_duplicate());
        write_id(known, reply);
        return Ok(());
    }
    let last_id = stream.map_or(StreamId::MIN, |stream| stream.entries().last_id());
    let id = next_id(last_id, requested, write.now.0)?;
    if pairs.iter().map(|item| item.len()).sum::<usize>() > ENTRY_BYTES_MAX {
        return Err(Error::text("ERR Elements are too large to be stored"));
    }
    let limits = write.stream_limits();
    let now = write.now;
    let record = if is_legacy { Producers::record_legacy } else { Producers::record };
    write.edit_or_create_stream(key, Scope::At(Place::End(End::Tail)), |stream| {
        stream.entries_mut().append(id, pairs, limits);
        if let Some((producer, message)) = &message {
            record(stream.producers_mut(), producer, message, id, now);
        }
    });
    write.notify(EventClass::Stream, "xadd", key);
    if let Some(trim) = options.trim {
        write.trim_stream(args, trim, options.references);
    }
    write_id(id, reply);
    Ok(())
}

/// Returns the ID of a new entry: as given, with a generated sequence number, or from the current time.
fn next_id(last_id: StreamId, requested: Option<(StreamId, bool)>, now_ms: i64) -> Result<StreamId, Error> {
    let after_last = last_id
        .next()
        .ok_or(Error::text("ERR The stream has exhausted the last possible ID, unable to add more items"))?;
    let id = match requested {
        None => StreamId::new(u64::try_from(now_ms).unwrap_or(0), 0).max(after_last),
        Some((id, true)) => id,
        Some((id, false)) if id.ms == last_id.ms && after_last.ms == id.ms => after_last,
        Some((id, false)) => id,
    };
    if id <= last_id {
        return Err(Error::text(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ));
    }
    Ok(id)
}

impl Write<'_> {
    /// Trims the request's existing stream, and returns the number of removed entries.
    pub(super) fn trim_stream(&mut self, args: Args<'_>, trim: Trim, references: DeletePolicy) -> usize {
        let key = args.at(1);
        if !would_trim(self.stream(key).ok().flatten().map(StreamValue::entries), trim) {
            return 0;
        }
        let mut entry = self.get_mut_at(key, Place::End(End::Head)).expect("the stream was found");
        let stream = entry.value_mut().as_stream_mut().expect("the type was checked");
        let trimmed = references.trim(args, stream, trim);
        let count = trimmed.count;
        args.charge_bulk(count);
        entry.discard(Value::stream(StreamValue::from_removed(Some(trimmed), None)));
        drop(entry);
        if count > 0 {
            self.notify(EventClass::Stream, "xtrim", key);
        }
        count
    }
}

/// Whether a trim might remove anything. Checking first avoids marking the key as modified.
fn would_trim(entries: Option<&StreamEntries>, trim: Trim) -> bool {
    entries.is_some_and(|entries| match trim.to {
        TrimTo::Len(max) => entries.len() as u64 > max,
        TrimTo::Id(min) => !entries.is_empty() && entries.first_id() < min,
    })
}
