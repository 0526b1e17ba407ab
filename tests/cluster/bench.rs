//! `quorate bench` counts every outcome, and `--verify` detects lost, duplicated and rejected-but-applied writes.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use quorate_resp::{Decoder, Limits, Protocol, Reply, Request, Value};
use quorate_testkit::{Client, Outcome, wait_until};
use serde_json::Value as Json;

use crate::network::listen;
use crate::{QUORATE, count, start_cluster};

/// Starts `quorate bench`.
fn bench(addresses: &[SocketAddr], line: &str) -> std::process::Child {
    let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    Command::new(QUORATE)
        .args(["bench", "--json", &addresses.join(",")])
        .args(line.split_whitespace())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts")
}

/// Waits for it to exit, and returns its exit code and report.
fn wait_for_report(child: std::process::Child) -> (i32, Json) {
    let outcome = Outcome::from(child.wait_with_output().expect("the binary exits"));
    (outcome.code, outcome.json())
}

fn number(report: &Json, path: &str) -> u64 {
    report.pointer(path).and_then(Json::as_u64).unwrap_or_else(|| panic!("{path} in {report}"))
}

#[test]
fn every_request_is_counted_once_by_its_outcome() {
    let cluster = start_cluster(1, &[]);
    let addresses = [cluster.nodes[0].resp];
    let line = "-n 3000 -c 7 -t 2 -p 5 --keys 50 --key-prefix k: --prefill --mix set=2,get=1";
    let (code, report) = wait_for_report(bench(&addresses, line));
    assert_eq!(code, 0);
    assert_eq!((number(&report, "/total/ok"), number(&report, "/total/errors")), (3000, 0));
    assert_eq!(number(&report, "/total/unknown"), 0);
    assert_eq!(number(&report, "/requests/set/ok") + number(&report, "/requests/get/ok"), 3000);
    assert_eq!(cluster.client(0).integer(&["DBSIZE"]), 50);

    // `HGET` on strings always fails, and the exit code says that no request succeeded.
    let (code, report) =
        wait_for_report(bench(&addresses, "-n 200 -c 2 --keys 50 --key-prefix k: --resp3 --mix hget"));
    assert_eq!(code, 4);
    assert_eq!((number(&report, "/total/ok"), number(&report, "/errors/WRONGTYPE")), (0, 200));

    // The `--then` command is part of each request.
    let (code, report) =
        wait_for_report(bench(&addresses, "-n 300 -c 3 -p 4 --keys 50 --mix set --then PING"));
    assert_eq!((code, number(&report, "/total/ok"), number(&report, "/total/errors")), (0, 300, 0));
    let (_, report) = wait_for_report(bench(&addresses, "-n 300 -c 3 -p 4 --keys 50 --mix set --then WAIT"));
    assert_eq!((number(&report, "/total/ok"), number(&report, "/errors/ERR")), (0, 300));

    // One second at 100 ops/s is about a hundred requests, and scheduling lag is reported separately.
    let (code, report) = wait_for_report(bench(&addresses, "-d 1s -c 4 --keys 50 --rate 100 --mix set"));
    assert_eq!(code, 0);
    let ok = number(&report, "/total/ok");
    assert!((1..=104).contains(&ok), "{ok} at 100 a second");
    assert!(report.pointer("/lateness/p99").is_some_and(Json::is_f64), "{report}");
}

#[test]
fn verification_passes_when_the_leader_dies() {
    let mut cluster = start_cluster(3, &[]);
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.resp).collect();
    let seconds = count(5, 60);
    let running = bench(
        &addresses,
        &format!("--profile P2 --scale 0.2 -c 24 -t 2 -d {seconds}s --verify --timeout 60s"),
    );
    let leader = cluster.leader();
    let mut client = cluster.client((leader + 1) % 3);
    // Wait until the workload is running.
    wait_until("events are written", || client.integer(&["ZCARD", "m:ev:idx:zset"]) > 20);
    cluster.kill(leader);
    cluster.spawn(leader);
    let (code, report) = wait_for_report(running);
    assert_eq!(code, 0, "{report}");
    assert_eq!(report["verified"]["asked"].as_array().map(Vec::len), Some(3), "{report}");
    assert_eq!(number(&report, "/verified/wrong_count"), 0);
    assert!(number(&report, "/verified/events/acknowledged") > 20, "{report}");
    assert!(number(&report, "/verified/creates/acknowledged") > 0, "{report}");
    assert!(number(&report, "/reconnects") > 0, "the dead node's clients went elsewhere: {report}");
    assert_eq!(number(&report, "/total/errors"), 0, "{report}");
}

/// The rare maintenance operations run constantly here. They must delete only the data that they created.
#[test]
fn the_upkeep_profile_removes_no_acknowledged_write() {
    let cluster = start_cluster(1, &[]);
    let line = "--profile upkeep --scale 0 -n 600 -c 3 -t 1 --verify --timeout 60s";
    let (code, report) = wait_for_report(bench(&[cluster.nodes[0].resp], line));
    assert_eq!(code, 0, "{report}");
    assert_eq!(
        (number(&report, "/total/errors"), number(&report, "/verified/wrong_count")),
        (0, 0),
        "{report}"
    );
    for operation in ["create", "reap", "clean", "delete tenant", "look around"] {
        assert!(number(&report, &format!("/operations/{operation}/ok")) > 0, "{operation}: {report}");
    }
    let mut client = cluster.client(0);
    for made in ["*old:*", "*gone:*"] {
        let left = client.call(&["KEYS", made]).expect("an undisturbed node");
        assert_eq!(left, Value::Array(Vec::new()), "nothing is left of what was made to be removed");
    }
}

/// How the proxy mishandles a matching request.
#[derive(Debug, Clone, Copy)]
enum Lie {
    /// Replies with success, but drops the request.
    Lose,
    /// Executes it twice.
    Repeat,
    /// Executes it, but replies with an error.
    Deny,
}

/// Starts a proxy that mishandles every tenth matching request. Returns its address and a count of those requests.
fn faulty_proxy(
    server: SocketAddr,
    command: &'static str,
    key: &'static str,
    lie: Lie,
) -> (SocketAddr, Arc<AtomicU64>) {
    let (matched, lies) = (AtomicU64::new(0), Arc::new(AtomicU64::new(0)));
    let lie_count = Arc::clone(&lies);
    let address = listen(move |stream| {
        forward_requests(stream, server, |request| {
            let word = |number: usize| request.get(number).unwrap_or_default();
            let is_due = word(0).eq_ignore_ascii_case(command.as_bytes())
                && String::from_utf8_lossy(word(1)).contains(key)
                && matched.fetch_add(1, Ordering::Relaxed) % 10 == 7;
            lies.fetch_add(u64::from(is_due), Ordering::Relaxed);
            is_due.then_some(lie)
        })
    });
    (address, lie_count)
}

/// Forwards one connection's requests, one at a time.
fn forward_requests(
    mut stream: TcpStream,
    server: SocketAddr,
    lie: impl Fn(&Request) -> Option<Lie>,
) -> io::Result<()> {
    let mut backend = Client::connect(server)?;
    let (mut decoder, mut received, mut buffer) =
        (Decoder::new(Limits::default()), BytesMut::new(), [0; 65536]);
    loop {
        let mut replies = BytesMut::new();
        while let Ok(Some(request)) = decoder.decode(&mut received) {
            let args: Vec<&[u8]> = request.args().collect();
            let mut forward = || backend.call_bytes(&args);
            let value = match lie(&request) {
                None => forward(),
                Some(Lie::Lose) => Ok(Value::Integer(1)),
                Some(Lie::Repeat) => forward().and_then(|_| forward()),
                Some(Lie::Deny) => forward().map(|_| Value::Error("ERR a lie".into())),
            };
            let mut reply = Reply::new(Protocol::Resp2);
            value?.write(&mut reply);
            replies.extend_from_slice(reply.as_bytes());
        }
        stream.write_all(&replies)?;
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            count => received.extend_from_slice(&buffer[..count]),
        }
    }
}

#[test]
fn verification_detects_a_faulty_server() {
    let cluster = start_cluster(1, &[]);
    let server = cluster.nodes[0].resp;
    let all = [
        ("ZADD", "xfer:ak:", Lie::Lose, "/verified/creates/lost"),
        ("RPUSH", ":files:", Lie::Repeat, "/verified/files/too_many"),
        ("SET", ":ev:", Lie::Deny, "/verified/events/too_many"),
        ("INCRBY", "xfer:seq", Lie::Lose, "/verified/steps/lost"),
        ("SET", ":ev:", Lie::Lose, "/verified/events/lost"),
        ("RPUSH", ":files:", Lie::Lose, "/verified/files/lost"),
        ("INCRBY", "ev:seq", Lie::Repeat, "/verified/steps/too_many"),
    ];
    let cases = &all[..count(4, all.len() as u64) as usize];
    let line = "--profile P3 --scale 0 -c 4 -n 50 --verify --timeout 60s";
    for &(command, key, lie, path) in cases {
        cluster.client(0).call(&["FLUSHALL"]).expect("an empty server");
        let (address, lies) = faulty_proxy(server, command, key, lie);
        let (code, report) = wait_for_report(bench(&[address], line));
        assert!(lies.load(Ordering::Relaxed) > 0, "{command} {key} came by often enough");
        assert!(number(&report, path) > 0, "{lie:?} {command} {key}: {report}");
        assert_eq!(code, 1, "{lie:?} {command} {key}: {report}");
    }
    // The same without lies.
    cluster.client(0).call(&["FLUSHALL"]).expect("an empty server");
    let (address, lies) = faulty_proxy(server, "NOTHING", "", Lie::Lose);
    let (code, report) = wait_for_report(bench(&[address], line));
    assert_eq!((code, lies.load(Ordering::Relaxed)), (0, 0), "{report}");
}
