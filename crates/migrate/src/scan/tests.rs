use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_commands::rdb::crc64;
use quorate_resp::Value;

use super::pieces::{Details, PiecesDigest, ValueReader};
use super::*;
use crate::fake::{Fake, Recorder, bulk, bulks, scan_page};

fn options(source: &Fake, target: &Fake) -> ScanOptions {
    ScanOptions {
        source: source.address.clone(),
        targets: vec![target.address.clone()],
        on_conflict: OnConflict::Error,
        databases: Databases::default(),
        connections: 2,
        cut_over_below_keys: Some(1),
        verify: true,
        fence: true,
    }
}

/// A managed server with one string, which allows only type-specific reads. Also serves as a target.
fn with_a_string(info: &'static str) -> impl Fn(&str) -> String + Send + Sync + 'static {
    move |request| match request {
        "PING" => "+PONG\r\n".into(),
        "TIME" => bulks(&["1700000000", "0"]),
        "TYPE a" => "+string\r\n".into(),
        "PTTL a" => ":-1\r\n".into(),
        "EXISTS a" => ":1\r\n".into(),
        "COMMAND INFO" => "*0\r\n".into(),
        "INFO keyspace" => bulk("db0:keys=1,expires=0\r\n"),
        _ if request.starts_with("GETRANGE a 0 ") => bulk("text"),
        _ if request.starts_with("SCAN") => scan_page(&["a"]),
        _ if request.starts_with("SELECT") => "+OK\r\n".into(),
        _ if request.starts_with("INFO") => bulk(info),
        _ => "-NOPERM this user has no permissions to run the command\r\n".into(),
    }
}

#[test]
fn read_only_source_is_copied_with_caveats() {
    let source = Fake::start(with_a_string("redis_version:7.0.0\r\nrole:slave\r\n"));
    let held = with_a_string("");
    let target = Fake::start(move |request| match request {
        "GET quorate:import:scan" => "$-1\r\n".into(),
        "INFO keyspace" => bulk(""),
        "EXEC" => "*4\r\n+OK\r\n:0\r\n+OK\r\n+OK\r\n".into(),
        "MULTI" | "UNLINK a" | "SET a text" => "+QUEUED\r\n".into(),
        _ if ["SET", "WATCH", "DEL"].iter().any(|name| request.starts_with(name)) => "+OK\r\n".into(),
        _ => held(request),
    });
    let report = import_by_scan(&options(&source, &target), &mut Recorder(Vec::new())).expect("a copy");
    assert_eq!((report.keys, report.changed, report.fenced, report.paused), (1, 0, false, false));
    let compared = report.comparison.expect("a comparison");
    assert_eq!((compared.same, compared.different), (1, 0));
    for expected in ["is a replica", "write counters", "still accepts writes", "function libraries"] {
        assert!(report.caveats.concat().contains(expected), "{expected}: {:?}", report.caveats);
    }
    let written = target.changes();
    let written: Vec<_> =
        written.iter().filter(|line| ["UNLINK", "SET a"].iter().any(|name| line.starts_with(name))).collect();
    assert_eq!(written, ["UNLINK a", "SET a text"]);
}

#[test]
fn a_target_with_keys_is_rejected_before_anything_is_read() {
    let source = Fake::start(with_a_string("redis_version:7.0.0\r\n"));
    let held = with_a_string("");
    let target = Fake::start(move |request| match request {
        "GET quorate:import:scan" => "$-1\r\n".into(),
        _ => held(request),
    });
    let options = options(&source, &target);
    let error = import_by_scan(&options, &mut Recorder(Vec::new())).expect_err("it has keys");
    assert!(matches!(error, Error::NotEmpty(_)), "{error}");
    assert!(!source.changes().iter().any(|line| line.starts_with("SCAN")), "{:?}", source.changes());
    let skipping = ScanOptions { on_conflict: OnConflict::Skip, ..options };
    let error = import_by_scan(&skipping, &mut Recorder(Vec::new())).expect_err("there is no skip");
    assert!(matches!(error, Error::Usage(_)), "{error}");
}

#[test]
fn one_of_several_masters_is_rejected() {
    let held = with_a_string("cluster_enabled:1\r\n");
    let source = Fake::start(move |request| match request {
        "CLUSTER INFO" => bulk("cluster_state:ok\r\ncluster_size:3\r\n"),
        _ => held(request),
    });
    let target = Fake::start(with_a_string(""));
    let error = import_by_scan(&options(&source, &target), &mut Recorder(Vec::new())).expect_err("a part");
    assert!(error.to_string().contains("several masters"), "{error}");
}

#[test]
fn aborted_transaction_is_retried() {
    let ends = AtomicUsize::new(0);
    let target = Fake::start(move |request| match request {
        "EXEC" if ends.fetch_add(1, Ordering::Relaxed) == 0 => "*-1\r\n".into(),
        "EXEC" => "*3\r\n+OK\r\n:1\r\n+OK\r\n".into(),
        _ => "+OK\r\n".into(),
    });
    let mut writer = Writer::open(std::slice::from_ref(&target.address), b"empty x").expect("a target");
    let command = [&b"INCR"[..], b"a"].map(Bytes::from_static).to_vec();
    assert_eq!(writer.run(3, &[command]).expect("replies"), [Value::Integer(1)]);
    let frame = ["MULTI", "SELECT 3", "INCR a", "SELECT 0", "EXEC", "SELECT 0", "WATCH quorate:import:scan"];
    let begin = ["SET quorate:import:scan empty x", "WATCH quorate:import:scan"];
    assert_eq!(target.changes(), [&begin[..], &frame, &frame].concat());
}

#[test]
fn a_payload_that_the_target_does_not_read_is_copied_by_its_type() {
    // A payload of an unknown type.
    let mut payload = vec![99, 99, 0];
    payload.extend(crc64(&payload).to_le_bytes());
    payload.retain(u8::is_ascii);
    let payload = bulk(&String::from_utf8(payload).expect("a text"));
    let held = with_a_string("redis_version:9.0.0\r\n");
    let source = Fake::start(move |request| match request {
        _ if request.starts_with("DUMP") => payload.clone(),
        _ if request.starts_with("PTTL") => ":-1\r\n".into(),
        _ if request.starts_with("STRLEN") => ":4\r\n".into(),
        _ => held(request),
    });
    let ends = AtomicUsize::new(0);
    let target = Fake::start(move |request| match request {
        "EXEC" if ends.fetch_add(1, Ordering::Relaxed) == 0 => {
            "*3\r\n+OK\r\n-ERR DUMP payload version or checksum are wrong\r\n+OK\r\n".into()
        }
        "EXEC" if ends.load(Ordering::Relaxed) == 4 => "*4\r\n+OK\r\n:1\r\n+OK\r\n+OK\r\n".into(),
        "EXEC" => "*3\r\n+OK\r\n+OK\r\n+OK\r\n".into(),
        _ => "+OK\r\n".into(),
    });
    let capabilities = Capabilities::probe(&mut source.connect()).expect("replies");
    let writer = Writer::open(std::slice::from_ref(&target.address), b"x").expect("a target");
    let mut mirror = Mirror::new(source.connect(), writer, capabilities).expect("both");
    let job = Job { from: 0, to: 0, keys: vec![b"a".to_vec()], mode: SyncMode::New };
    assert_eq!(mirror.sync(&job).expect("a copy").changed, 1);
    let building: Vec<_> =
        target.changes().into_iter().filter(|line| line.contains("quorate:import:a")).collect();
    assert_eq!(
        building,
        ["UNLINK quorate:import:a", "SET quorate:import:a text", "RENAME quorate:import:a a"]
    );
}

/// Returns the digest of a value that is read from these replies.
fn digest(kind: &str, replies: &[Value]) -> u64 {
    let mut walk = ValueReader::new(b"a", kind.as_bytes(), Details::default()).expect("a type");
    let mut digest = PiecesDigest::default();
    for reply in replies {
        assert!(!walk.is_done(), "there is more of {kind}");
        walk.take(vec![reply.clone()]).iter().for_each(|piece| digest.add(piece));
    }
    assert!(walk.is_done(), "it is whole");
    digest.finish()
}

fn texts(texts: &[&str]) -> Value {
    Value::Array(texts.iter().map(|text| Value::Bulk(Bytes::copy_from_slice(text.as_bytes()))).collect())
}

#[test]
fn a_digest_does_not_depend_on_page_boundaries() {
    let page = |cursor: &str, items: &[&str]| {
        Value::Array(vec![Value::Bulk(Bytes::copy_from_slice(cursor.as_bytes())), texts(items)])
    };
    let whole = digest("zset", &[page("0", &["a", "1", "b", "1.5"])]);
    assert_eq!(whole, digest("zset", &[page("7", &["b", "1.50"]), page("0", &["a", "1"])]));
    assert_ne!(whole, digest("zset", &[page("0", &["a", "1.5", "b", "1"])]));
    assert_ne!(digest("hash", &[page("0", &["a", "b"])]), digest("hash", &[page("0", &["b", "a"])]));
    assert_ne!(digest("list", &[texts(&["a", "b"])]), digest("list", &[texts(&["b", "a"])]));
    assert!(ValueReader::new(b"a", b"vectorset", Details::default()).is_none());
}
