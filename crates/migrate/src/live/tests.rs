use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::fake::{Fake, Recorder, bulk, scan_page};

fn options(source: &Address) -> LiveOptions {
    LiveOptions {
        source: source.clone(),
        targets: Vec::new(),
        on_conflict: OnConflict::Error,
        databases: Databases::default(),
        cut_over_below_bytes: None,
        verify: true,
        fence: true,
        skip_unsupported: false,
    }
}

/// The replies of a master at offset 10.
fn master(request: &str) -> String {
    match request {
        "PING" => "+PONG\r\n".into(),
        "INFO replication" => bulk("role:master\r\nmaster_repl_offset:10\r\n"),
        "INFO server" => bulk("redis_version:7.0.15\r\n"),
        _ => "+OK\r\n".into(),
    }
}

/// A target without keys. `progress` supplies its replies for the progress key.
fn resumed_target(progress: impl Fn(usize) -> String + Send + Sync + 'static) -> Vec<Address> {
    let reads = AtomicUsize::new(0);
    let target = Fake::start(move |request| match request {
        "GET quorate:import:progress" => progress(reads.fetch_add(1, Ordering::Relaxed)),
        "EXEC" => "*1\r\n+OK\r\n".into(),
        "INFO keyspace" => bulk(""),
        _ => "+OK\r\n".into(),
    });
    vec![target.address]
}

fn usage_error(options: &LiveOptions) -> String {
    match import_live(options, &mut Recorder(Vec::new())) {
        Err(Error::Usage(what)) => what,
        other => panic!("it is not refused as a usage: {other:?}"),
    }
}

#[test]
fn on_conflict_skip_is_rejected() {
    let nobody = Address::parse("127.0.0.1:1").expect("an address");
    let what = usage_error(&LiveOptions { on_conflict: OnConflict::Skip, ..options(&nobody) });
    assert!(what.contains("--on-conflict skip cannot be used"), "{what}");
}

#[test]
fn replica_is_rejected_as_a_source() {
    let source = Fake::start(|request| match request {
        "PING" => "+PONG\r\n".into(),
        "INFO replication" => bulk("role:slave\r\nmaster_host:a.example\r\nmaster_port:6380\r\n"),
        _ => bulk("redis_version:7.0.15\r\n"),
    });
    let what = usage_error(&options(&source.address));
    assert!(what.contains("replica of a.example:6380"), "{what}");
    assert_eq!(source.changes(), [""; 0]);
}

/// Imports from a source that rejects `PSYNC` into a target with one key. Returns the error and the warnings.
fn import_into_non_empty(options: LiveOptions, source_has_it: bool) -> (Error, Vec<String>) {
    let source = Fake::start(move |request| match request {
        "EXISTS mine" => format!(":{}\r\n", u8::from(source_has_it)),
        _ if request.starts_with("PSYNC") => "-ERR unknown command\r\n".into(),
        _ => master(request),
    });
    let target = Fake::start(|request| match request {
        "GET quorate:import:progress" => "$-1\r\n".into(),
        "INFO keyspace" => bulk("db3:keys=1,expires=0\r\n"),
        _ if request.starts_with("SCAN") => scan_page(&["mine"]),
        _ => "+OK\r\n".into(),
    });
    let (source, targets) = (source.address.clone(), vec![target.address.clone()]);
    let mut events = Recorder(Vec::new());
    let result = import_live(&LiveOptions { source, targets, ..options }, &mut events);
    (result.expect_err("there is no copy"), events.0)
}

#[test]
fn extra_target_keys_are_reported_before_the_snapshot() {
    let options = options(&Address::parse("127.0.0.1:1").expect("an address"));
    let replacing = LiveOptions { on_conflict: OnConflict::Replace, ..options.clone() };
    for (options, source_has_it) in [(&options, false), (&options, true), (&replacing, false)] {
        let (error, _) = import_into_non_empty(options.clone(), source_has_it);
        assert!(matches!(error, Error::NotEmpty(_)), "{error}");
    }
    let elsewhere = LiveOptions { databases: Databases::new(vec![(3, 0)]), ..options.clone() };
    let unseen = LiveOptions { verify: false, ..options };
    for (options, source_has_it, warnings) in
        [(replacing, true, 0), (elsewhere, false, 0), (unseen, false, 1)]
    {
        let (error, events) = import_into_non_empty(options, source_has_it);
        assert!(
            matches!(error, Error::PsyncRejected { .. }) && error.to_string().contains("--by-scan"),
            "{error}"
        );
        assert_eq!(events.len(), warnings, "{events:?}");
    }
}

/// Imports database 0 from a source whose connection breaks after a write to another database. Returns the `PSYNC`
/// requests. `progress` supplies the target's replies for the progress key.
fn psyncs(progress: impl Fn(usize) -> String + Send + Sync + 'static) -> Vec<String> {
    let attempts = AtomicUsize::new(0);
    let source = Fake::start(move |request| match request {
        _ if request.starts_with("PSYNC") => match attempts.fetch_add(1, Ordering::Relaxed) {
            0 => "+CONTINUE\r\n".into(),
            _ => "-ERR that is all\r\n".into(),
        },
        "REPLCONF ACK 10" => ELSEWHERE.into(),
        _ if request.starts_with("REPLCONF ACK") => String::new(),
        _ => master(request),
    });
    let (targets, databases) = (resumed_target(progress), Databases::new(vec![(0, 0)]));
    let options = LiveOptions { targets, databases, ..options(&source.address) };
    let result = import_live(&options, &mut Recorder(Vec::new()));
    let has_resumed =
        matches!(&result, Err(Error::PsyncRejected { text, .. }) if text.contains("that is all"));
    assert!(has_resumed, "{result:?}");
    source.changes().into_iter().filter(|line| line.starts_with("PSYNC")).collect()
}

/// A write to an excluded database, then `REPLCONF GETACK`.
const ELSEWHERE: &str = "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n\
                         *3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

#[test]
fn broken_stream_resumes_after_excluded_writes() {
    let behind = format!("PSYNC x {}", 11 + ELSEWHERE.len());
    assert_eq!(psyncs(|_| bulk("x 10 0")), ["PSYNC x 11", &behind]);
    // A batch was in flight.
    let further = |reads| bulk(if reads == 0 { "x 10 0" } else { "x 500 0" });
    assert_eq!(psyncs(further), ["PSYNC x 11", "PSYNC x 501"]);
    // The target has lost its progress key.
    let forgotten = |reads| if reads == 0 { bulk("x 10 0") } else { "$-1\r\n".into() };
    assert_eq!(psyncs(forgotten), ["PSYNC x 11", "PSYNC ? -1"]);
}

#[test]
fn an_election_of_the_target_does_not_end_an_import_whose_stream_broke() {
    let behind = format!("PSYNC x {}", 11 + ELSEWHERE.len());
    let electing = |reads| if reads == 1 { "-CLUSTERDOWN no leader\r\n".into() } else { bulk("x 10 0") };
    assert_eq!(psyncs(electing), ["PSYNC x 11", &behind]);
}

/// Requests the cutover immediately.
struct ImmediateCutOver;

impl Observer for ImmediateCutOver {
    fn progress(&mut self, _: &Progress) -> Result<(), Error> {
        Ok(())
    }
    fn event(&mut self, _: Event) {}
    fn wants_cut_over(&mut self) -> bool {
        true
    }
}

#[test]
fn ignored_first_ack_is_repeated_during_the_cutover() {
    const NOTHING_YET: &str = "\r\n";
    let acks = AtomicUsize::new(0);
    let source = Fake::start(move |request| match request {
        "INFO replication" => {
            let offset = 10 + NOTHING_YET.len() + ELSEWHERE.len();
            bulk(&format!("role:master\r\nmaster_repl_offset:{offset}\r\n"))
        }
        _ if request.starts_with("PSYNC") => "+CONTINUE\r\n".into(),
        _ if request.starts_with("REPLCONF ACK") => match acks.fetch_add(1, Ordering::Relaxed) {
            1 => ELSEWHERE.into(),
            _ => NOTHING_YET.into(),
        },
        _ => master(request),
    });
    let options = LiveOptions {
        targets: resumed_target(|_| bulk("x 10 0")),
        databases: Databases::new(vec![(0, 0)]),
        verify: false,
        fence: false,
        ..options(&source.address)
    };
    let done = import_live(&options, &mut ImmediateCutOver).expect("a cut-over");
    assert!(done.cut_over.paused);
}
