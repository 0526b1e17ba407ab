//! Reading elements.

use quorate_keyspace::{End, Item, ListValue};
use quorate_resp::Reply;

use super::{index, items_from};
use crate::args::index_range;
use crate::items::write_item;
use crate::{Args, Error, Read};

/// `LLEN key`
pub(crate) fn llen(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply.count(read.list(&args[1])?.map_or(0, ListValue::len));
    Ok(())
}

/// `LINDEX key index`
pub(crate) fn lindex(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    // Redis parses the index only if the key exists.
    let Some(list) = read.list(&args[1])? else {
        reply.null();
        return Ok(());
    };
    match index(args.integer(2)?, list.len()).and_then(|index| list.get(index)) {
        Some(item) => write_item(item, reply),
        None => reply.null(),
    }
    Ok(())
}

/// `LRANGE key start stop`
pub(crate) fn lrange(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (start, last) = (args.integer(2)?, args.integer(3)?);
    let Some(list) = read.list(&args[1])? else {
        reply.array(0);
        return Ok(());
    };
    let range = index_range(start, last, list.len());
    reply.array(range.len());
    list.iter_from(range.start).take(range.len()).for_each(|item| write_item(item, reply));
    Ok(())
}

/// `LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]`
pub(crate) fn lpos(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let search = Search::parse(args)?;
    let list = read.list(&args[1])?;
    let place = search.count.map(|_| reply.deferred());
    let (mut found, mut compared) = (0, 0);
    if let Some(list) = list {
        for index in search.matches(list, &mut compared).take(search.count.unwrap_or(1)) {
            reply.count(index);
            found += 1;
        }
        args.charge_search(compared, list, &args[2]);
    }
    match place {
        Some(place) => reply.finish_array(place, found),
        None if found == 0 => reply.null(),
        None => {}
    }
    Ok(())
}

/// The arguments of `LPOS`.
struct Search<'a> {
    wanted: Item<'a>,
    /// Search from the tail.
    backward: bool,
    /// The number of matches to skip.
    skipped: usize,
    /// The most matches to return as an array. `None` returns a single match.
    count: Option<usize>,
    /// The most elements to compare (`MAXLEN`).
    compared_max: usize,
}

impl<'a> Search<'a> {
    fn parse(args: Args<'a>) -> Result<Search<'a>, Error> {
        let mut search = Search {
            wanted: Item::new(args.at(2)),
            backward: false,
            skipped: 0,
            count: None,
            compared_max: usize::MAX,
        };
        // Zero stands for no limit.
        let limit = |i: usize, text: &'static str| {
            let number = args.positive(i).map_err(|_| Error::text(text))?;
            Ok(if number == 0 { usize::MAX } else { number })
        };
        let mut i = 3;
        while i < args.len() {
            if i + 1 == args.len() {
                return Err(Error::Syntax);
            }
            if args.is(i, "RANK") {
                let rank = args.negatable_integer(i + 1)?;
                if rank == 0 {
                    return Err(Error::text(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                         or use negative to start from the end of the list",
                    ));
                }
                search.backward = rank < 0;
                search.skipped = usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
            } else if args.is(i, "COUNT") {
                search.count = Some(limit(i + 1, "ERR COUNT can't be negative")?);
            } else if args.is(i, "MAXLEN") {
                search.compared_max = limit(i + 1, "ERR MAXLEN can't be negative")?;
            } else {
                return Err(Error::Syntax);
            }
            i += 2;
        }
        Ok(search)
    }

    /// Iterates over the matching indexes in search order, and counts comparisons in `compared`.
    fn matches(&self, list: &ListValue, compared: &mut usize) -> impl Iterator<Item = usize> {
        let len = list.len();
        let Search { wanted, backward, skipped, compared_max, .. } = *self;
        items_from(list, if backward { End::Tail } else { End::Head })
            .take(compared_max)
            .inspect(|_| *compared += 1)
            .enumerate()
            .filter(move |(_, item)| *item == wanted)
            .map(move |(at, _)| if backward { len - 1 - at } else { at })
            .skip(skipped)
    }
}
