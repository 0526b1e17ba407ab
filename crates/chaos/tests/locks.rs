//! End-to-end test of a run and its check, against a mock server that implements only locks.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_chaos::{Faults, Login, Options, Target, Workload, run};
use quorate_history::{AnomalyKind, Tolerances, Verdict, check_history};
use quorate_resp::Value;

type Locks = Arc<Mutex<HashMap<String, (String, Instant)>>>;

/// Starts the mock and returns its address. Unless `is_correct`, it grants every lock to every client.
fn server(is_correct: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let locks = Locks::default();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let locks = Arc::clone(&locks);
            thread::spawn(move || serve(stream, &locks, is_correct));
        }
    });
    address
}

fn serve(mut stream: TcpStream, locks: &Locks, is_correct: bool) {
    let mut received = BytesMut::new();
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        received.extend_from_slice(&buffer[..count]);
        while let Some(request) = Value::decode(&mut received).expect("a request") {
            let words: Vec<&str> =
                request.as_array().expect("words").iter().filter_map(Value::as_str).collect();
            if stream.write_all(respond(&words, locks, is_correct).as_bytes()).is_err() {
                return;
            }
        }
    }
}

fn respond(words: &[&str], locks: &Locks, is_correct: bool) -> &'static str {
    let mut locks = locks.lock().expect("no panic holds it");
    let now = Instant::now();
    match words {
        ["SET", lock, token, "NX", "PX", ttl_ms] => {
            if is_correct && locks.get(*lock).is_some_and(|(_, end)| *end > now) {
                return "$-1\r\n";
            }
            let end = now + Duration::from_millis(ttl_ms.parse().expect("a time"));
            locks.insert((*lock).to_owned(), ((*token).to_owned(), end));
            "+OK\r\n"
        }
        ["EVAL", _, "1", lock, token] => {
            let is_own = locks.get(*lock).is_some_and(|(held, end)| held == token && *end > now);
            if is_own {
                locks.remove(*lock);
            }
            if is_own { ":1\r\n" } else { ":0\r\n" }
        }
        _ => ":0\r\n",
    }
}

fn verdict_on(address: String) -> Verdict {
    let options = Options {
        target: Target::servers(vec![address], Login::default(), Duration::from_secs(30)),
        workloads: vec![Workload::Locks],
        clients: 4,
        rate: 500.0,
        duration: Duration::from_secs(2),
        seed: 1,
        prefix: "test:".into(),
        stop: Arc::default(),
    };
    let history = run(options, Faults::default(), |_| ()).expect("a history");
    check_history(&history, &Tolerances::default())
}

#[test]
fn a_lock_that_is_granted_twice_is_detected() {
    let right = verdict_on(server(true));
    assert!(right.is_valid() && right.answered > 0, "{right}");
    let wrong = verdict_on(server(false));
    assert!(wrong.counts.contains_key(&AnomalyKind::HeldByTwo), "{wrong}");
}
