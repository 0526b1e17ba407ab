//! Round trips, format fixtures and corrupt input.

use std::assert_matches;

use quorate_commands::{Ticket, Unblock};
use quorate_keyspace::{DbIndex, Version};

use super::*;

const ORIGIN: Origin = Origin { node: NodeId(3), incarnation: 7 };
const TIMESTAMP: Timestamp = Timestamp { time: Millis(1_700_000_000_123), seed: 0xfeed };

fn sealed() -> BytesMut {
    let mut builder = BatchBuilder::with_capacity(64);
    builder.push(DbIndex::new(0).unwrap(), None, [&b"SET"[..], b"key", b"value"].into_iter());
    builder.push(DbIndex::new(15).unwrap(), None, [&b"PING"[..], b""].into_iter());
    let watched = [
        Watched { db: DbIndex::new(2).unwrap(), key: Bytes::from_static(b"w"), version: Version(9) },
        Watched { db: DbIndex::ZERO, key: Bytes::new(), version: Version(0) },
    ];
    let requests = [
        (DbIndex::new(1).unwrap(), None, [&b"INCR"[..], b"n"].into_iter()),
        (DbIndex::ZERO, Some(&b"ann"[..]), [&b"FCALL"[..], b"f"].into_iter()),
    ];
    builder.push_transaction(&watched, requests.into_iter());
    builder.push_reblock(DbIndex::ZERO, Some(Millis(5)), [&b"BLPOP"[..], b"k", b"0"].into_iter());
    builder.push_unblock(Ticket(8), Unblock::Gone);
    builder.push(DbIndex::ZERO, Some(b"bob"), [&b"EVAL"[..], b"", b"0"].into_iter());
    BytesMut::from(&builder.seal(ORIGIN, 42)[..])
}

#[test]
fn a_timestamped_batch_reads_back() {
    let mut data = sealed();
    set_timestamp(&mut data, TIMESTAMP).unwrap();
    let EntryData::Batch { timestamp, origin, sequence, deadline: None, requests } =
        EntryData::decode(&data).unwrap()
    else {
        panic!("a batch reads back as a batch")
    };
    assert_eq!((timestamp, origin, sequence), (TIMESTAMP, ORIGIN, 42));
    let items: Vec<_> = requests.map(Result::unwrap).collect();
    let request = |db, args: &[&'static [u8]]| {
        BatchRequest::new(DbIndex::new(db).unwrap(), None, RequestArgs::from(args))
    };
    let expected = [
        BatchItem::Request(request(0, &[b"SET", b"key", b"value"]), None),
        BatchItem::Request(request(15, &[b"PING", b""]), None),
        BatchItem::Transaction {
            watched: vec![
                (DbIndex::new(2).unwrap(), Version(9), b"w".as_slice()),
                (DbIndex::ZERO, Version(0), b""),
            ],
            requests: vec![
                request(1, &[b"INCR", b"n"]),
                BatchRequest { user: Some(b"ann"), ..request(0, &[b"FCALL", b"f"]) },
            ],
        },
        BatchItem::Request(request(0, &[b"BLPOP", b"k", b"0"]), Some(Some(Millis(5)))),
        BatchItem::Unblock { ticket: Ticket(8), how: Unblock::Gone },
        BatchItem::Request(BatchRequest { user: Some(b"bob"), ..request(0, &[b"EVAL", b"", b"0"]) }, None),
    ];
    assert_eq!(items, expected);
}

/// Decodes a fixture of format version 1. A binary that cannot read these breaks rolling upgrades.
fn fixture_bytes(fixture: &str) -> Vec<u8> {
    let digits: Vec<u8> = fixture.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn check_fixture<'a>(bytes: &'a [u8], expected: &[BatchItem<'a>]) {
    let EntryData::Batch { timestamp, origin, sequence, deadline: None, requests } =
        EntryData::decode(bytes).unwrap()
    else {
        panic!("the fixture is a batch")
    };
    assert_eq!(timestamp, Timestamp { time: Millis(1000), seed: 7 });
    assert_eq!((origin.node, origin.incarnation, sequence), (NodeId(1), 2, 3));
    assert_eq!(requests.map(Result::unwrap).collect::<Vec<_>>().as_slice(), expected);
}

#[test]
fn the_first_format_stays_readable() {
    let request = |db, user, args: &[&'static [u8]]| {
        BatchRequest::new(DbIndex::new(db).unwrap(), user, RequestArgs::from(args))
    };
    let del = |db| request(db, None, &[b"DEL", b"k"]);
    let batch = fixture_bytes(include_str!("../../../fixtures/v1/batch.hex"));
    check_fixture(&batch, &[BatchItem::Request(del(0), None)]);
    let batch = fixture_bytes(include_str!("../../../fixtures/v1/transaction.hex"));
    let watched = vec![(DbIndex::new(1).unwrap(), Version(9), b"w".as_slice())];
    let transaction = BatchItem::Transaction { watched, requests: vec![del(2)] };
    check_fixture(&batch, &[transaction]);
    let batch = fixture_bytes(include_str!("../../../fixtures/v1/waits.hex"));
    let blocking_pop =
        |deadline| BatchItem::Request(request(1, None, &[b"BLPOP", b"k", b"0"]), Some(deadline));
    let unblock = BatchItem::Unblock { ticket: Ticket(9), how: Unblock::Error };
    check_fixture(&batch, &[blocking_pop(Some(Millis(5000))), blocking_pop(None), unblock]);
    let batch = fixture_bytes(include_str!("../../../fixtures/v1/users.hex"));
    let eval = request(3, Some(b"ann"), &[b"EVAL", b"", b"0"]);
    let transaction = BatchItem::Transaction { watched: Vec::new(), requests: vec![del(2), eval.clone()] };
    check_fixture(&batch, &[BatchItem::Request(eval, None), transaction]);
}

#[test]
fn the_leaders_own_entries_round_trip() {
    assert_matches!(EntryData::decode(&tick(TIMESTAMP)), Ok(EntryData::Tick(read)) if read == TIMESTAMP);
    assert_matches!(EntryData::decode(&loss_report(TIMESTAMP)), Ok(EntryData::LossReport(read)) if read == TIMESTAMP);
    assert_matches!(EntryData::decode(&check(TIMESTAMP)), Ok(EntryData::Check(read)) if read == TIMESTAMP);
    let mut requested = requested_check();
    set_timestamp(&mut requested, TIMESTAMP).unwrap();
    assert_eq!(requested.freeze(), check(TIMESTAMP));
    let mut raise = level(7);
    set_timestamp(&mut raise, TIMESTAMP).unwrap();
    assert_matches!(EntryData::decode(&raise), Ok(EntryData::Level(read, 7)) if read == TIMESTAMP);
    let mut silent = node_timeout(ORIGIN);
    set_timestamp(&mut silent, TIMESTAMP).unwrap();
    let Ok(EntryData::NodeTimedOut(read, origin)) = EntryData::decode(&silent) else {
        panic!("a node timeout reads back as one")
    };
    assert_eq!((read, origin), (TIMESTAMP, ORIGIN));
    assert_matches!(EntryData::decode(&silent[..40]), Err(DecodeError::Malformed(_)));
}

#[test]
fn corrupt_bytes_are_errors_and_never_panic() {
    let whole = sealed();
    for cut in 0..whole.len() {
        if let Ok(EntryData::Batch { requests, .. }) = EntryData::decode(&whole[..cut]) {
            assert!(requests.into_iter().any(|request| request.is_err()), "cut at {cut}");
        }
    }
    for position in 0..whole.len() {
        let mut corrupted = whole.clone();
        corrupted[position] ^= 0xff;
        if let Ok(EntryData::Batch { requests, .. }) = EntryData::decode(&corrupted) {
            assert!(requests.count() <= whole.len());
        }
    }
    assert_matches!(set_timestamp(&mut [9; 48], TIMESTAMP), Err(DecodeError::Version(9)));
}

#[test]
fn a_principal_holds_until_the_next_and_is_no_item() {
    use quorate_commands::{Credential, PasswordHash, Principal};
    let credentials =
        [Credential::Confirmed, Credential::Password(PasswordHash::of(b"p")), Credential::Anonymous];
    let principals = credentials.map(|credential| Some(Principal { name: b"ann", version: 9, credential }));
    let (mut builder, mut expected) = (BatchBuilder::with_capacity(0), vec![None]);
    let push = |builder: &mut BatchBuilder| builder.push(DbIndex::ZERO, None, [&b"PING"[..]].into_iter());
    push(&mut builder);
    for principal in principals.into_iter().chain([None]) {
        builder.set_principal(principal);
        push(&mut builder);
        push(&mut builder);
        expected.extend([principal; 2]);
    }
    let data = builder.seal(ORIGIN, 1);
    let Ok(EntryData::Batch { mut requests, .. }) = EntryData::decode(&data) else { panic!("it is a batch") };
    assert_eq!(requests.remaining(), expected.len());
    let found =
        std::iter::from_fn(|| requests.next().map(|item| item.map(|_| requests.principal()).unwrap()));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}
