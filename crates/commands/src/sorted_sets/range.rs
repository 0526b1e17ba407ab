//! `ZRANGE` and its variants: ranges by rank, score or lexicographic order.

use std::ops::Range;

use quorate_keyspace::SortedSetValue;
use quorate_resp::Reply;

use super::bounds::{LexRange, ScoreRange};
use super::output;
use crate::args::index_range;
use crate::{Args, Error, Read, Write};

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
pub(crate) fn zrange(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::ANY, reply)
}

/// `ZREVRANGE key start stop [WITHSCORES]`
pub(crate) fn zrevrange(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::fixed(By::Rank, true), reply)
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrangebyscore(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::fixed(By::Score, false), reply)
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrevrangebyscore(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::fixed(By::Score, true), reply)
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`
pub(crate) fn zrangebylex(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::fixed(By::Lex, false), reply)
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`
pub(crate) fn zrevrangebylex(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply_range(read, args, Form::fixed(By::Lex, true), reply)
}

/// `ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]`
pub(crate) fn zrangestore(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let query = Query::parse(args, 2, Form::ANY, true)?;
    let result = match write.sorted_set(&args[2])? {
        Some(set) => {
            let ranks = query.ranks(set);
            args.charge_elements(ranks.len(), set.len(), set.heap_bytes());
            write.checked_sorted_set(set.range(ranks), 0)?
        }
        None => SortedSetValue::new(),
    };
    let stored = write.store_sorted_set(&args[1], result, "zrangestore");
    reply.integer(stored);
    Ok(())
}

fn reply_range(read: &Read<'_>, args: Args<'_>, form: Form, reply: &mut Reply) -> Result<(), Error> {
    let query = Query::parse(args, 1, form, false)?;
    let Some(set) = read.sorted_set(&args[1])? else {
        reply.array(0);
        return Ok(());
    };
    let ranks = query.ranks(set);
    if query.backwards {
        output::members(set.range_backwards(ranks), query.with_scores, reply);
    } else {
        output::members(set.range(ranks), query.with_scores, reply);
    }
    Ok(())
}

/// The type of a range's bounds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// The options that a command's name implies.
#[derive(Clone, Copy)]
struct Form {
    by: Option<By>,
    backwards: Option<bool>,
}

impl Form {
    const ANY: Form = Form { by: None, backwards: None };

    const fn fixed(by: By, backwards: bool) -> Form {
        Form { by: Some(by), backwards: Some(backwards) }
    }
}

enum Bounds<'a> {
    /// The first and last index in iteration order. Negative ones count from the end.
    Ranks(i64, i64),
    Scores(ScoreRange),
    Lex(LexRange<'a>),
}

/// A range that a request asks for.
struct Query<'a> {
    bounds: Bounds<'a>,
    backwards: bool,
    with_scores: bool,
    /// How many to leave out; negative: all.
    offset: i64,
    /// How many to take; negative: all.
    limit: i64,
}

impl<'a> Query<'a> {
    /// Parses the arguments after the key at index `key`.
    fn parse(args: Args<'a>, key: usize, form: Form, store: bool) -> Result<Query<'a>, Error> {
        let Form { mut by, mut backwards } = form;
        let (mut with_scores, mut offset, mut limit) = (false, 0, -1);
        let mut i = key + 3;
        while i < args.len() {
            if !store && args.is(i, "WITHSCORES") {
                with_scores = true;
            } else if args.is(i, "LIMIT") && i + 2 < args.len() {
                offset = args.integer(i + 1)?;
                limit = args.integer(i + 2)?;
                i += 2;
            } else if form.backwards.is_none() && backwards.is_none() && args.is(i, "REV") {
                backwards = Some(true);
            } else if by.is_none() && args.is(i, "BYLEX") {
                by = Some(By::Lex);
            } else if by.is_none() && args.is(i, "BYSCORE") {
                by = Some(By::Score);
            } else {
                return Err(Error::Syntax);
            }
            i += 1;
        }
        let (by, backwards) = (by.unwrap_or(By::Rank), backwards.unwrap_or(false));
        if limit != -1 && by == By::Rank {
            return Err(Error::text(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Lex {
            return Err(Error::text("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        // Backwards the larger bound comes first.
        let (min, max) = if backwards { (key + 2, key + 1) } else { (key + 1, key + 2) };
        let bounds = match by {
            By::Rank => Bounds::Ranks(args.integer(key + 1)?, args.integer(key + 2)?),
            By::Score => Bounds::Scores(ScoreRange::parse(&args[min], &args[max])?),
            By::Lex => Bounds::Lex(LexRange::parse(args.at(min), args.at(max))?),
        };
        Ok(Query { bounds, backwards, with_scores, offset, limit })
    }

    fn ranks(&self, set: &SortedSetValue) -> Range<usize> {
        match &self.bounds {
            Bounds::Ranks(first, last) => {
                let ranks = index_range(*first, *last, set.len());
                if self.backwards { set.len() - ranks.end..set.len() - ranks.start } else { ranks }
            }
            Bounds::Scores(range) => self.limited(range.ranks(set)),
            Bounds::Lex(range) => self.limited(range.ranks(set, self.backwards)),
        }
    }

    /// Applies `LIMIT` to a range.
    fn limited(&self, ranks: Range<usize>) -> Range<usize> {
        let skipped = usize::try_from(self.offset).unwrap_or(usize::MAX).min(ranks.len());
        let taken = usize::try_from(self.limit).unwrap_or(usize::MAX).min(ranks.len() - skipped);
        if self.backwards {
            let end = ranks.end - skipped;
            end - taken..end
        } else {
            let start = ranks.start + skipped;
            start..start + taken
        }
    }
}
