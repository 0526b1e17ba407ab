//! Lifecycle tests with fake nodes, which have real processes and ports.
//!
//! A fake node is this test binary, run with only [`fake_node`] selected and configured through the environment.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::*;

/// The variable that configures a fake node: `resp-port admin-port value-file`.
const FAKE: &str = "FAKE_NODE";
const NODES: u16 = 3;

#[test]
fn fake_node() {
    let Ok(spec) = std::env::var(FAKE) else { return };
    let parts: Vec<&str> = spec.splitn(3, ' ').collect();
    let [resp, admin, file] = parts[..] else { panic!("{FAKE} is {spec:?}") };
    let file = PathBuf::from(file);
    let listen = |port: &str| TcpListener::bind(format!("127.0.0.1:{port}")).expect("a free port");
    let (resp, admin) = (listen(resp), listen(admin));
    std::thread::spawn(move || accept_loop(&admin, serve_http));
    std::thread::spawn(move || accept_loop(&resp, move |stream| serve_resp(stream, &file)));
    // Exit when the parent does.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
}

fn accept_loop(listener: &TcpListener, serve: impl Fn(TcpStream) + Clone + Send + 'static) {
    for stream in listener.incoming().flatten() {
        let serve = serve.clone();
        std::thread::spawn(move || serve(stream));
    }
}

fn serve_http(mut stream: TcpStream) {
    let mut buffer = [0; 4096];
    let count = stream.read(&mut buffer).unwrap_or(0);
    let body =
        if buffer[..count].starts_with(b"GET /v1/cluster ") { status().to_string() } else { "ok".into() };
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    let _ = stream.write_all((head + &body).as_bytes());
}

fn serve_resp(mut stream: TcpStream, file: &Path) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        let text = String::from_utf8_lossy(&buffer[..count]).into_owned();
        let parts: Vec<&str> = text.split("\r\n").collect();
        let reply = match parts[2] {
            "SET" => {
                std::fs::write(file, parts[6]).expect("writes");
                "+OK\r\n".to_owned()
            }
            "GET" => {
                let value = std::fs::read_to_string(file).expect("written before");
                format!("${}\r\n{value}\r\n", value.len())
            }
            _ => ":1\r\n".to_owned(),
        };
        let _ = stream.write_all(reply.as_bytes());
    }
}

/// A status in which all nodes are ready and the first is the leader.
fn status() -> Value {
    let node = |number: u16| {
        json!({
            "id": number + 10, "number": number, "role": "follower", "voter": true, "alive": true,
            "addresses": {}, "report": {
                "version": "0", "uptime_seconds": 1, "incarnation": 1, "term": 1, "leader": 11, "last_log": 1,
                "applied": 1, "snapshot": 0, "first_log": 1, "log_bytes": 1, "keys": 1, "memory_bytes": 1,
                "clients": 0, "ready": true, "trouble": "", "draining": false, "pid": 1
            }
        })
    };
    let nodes: serde_json::Map<String, Value> =
        (1..=NODES).map(|n| ((n + 10).to_string(), node(n))).collect();
    json!({ "cluster": "abcd", "answered_by": 11, "term": 1, "leader": 11, "committed": 1, "quorum": true,
            "joint": false, "nodes": nodes })
}

#[test]
fn the_summary_counts_a_node_that_has_joined() {
    let status = serde_json::from_value(status()).expect("a status");
    let summary = Summary::new(usize::from(NODES) - 1, Some(&status)).to_string();
    assert!(summary.starts_with("3/3 ready"), "{summary}");
}

/// Captures the JSON events.
#[derive(Clone, Default)]
struct Captured(Arc<Mutex<Vec<u8>>>);

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no panic holds it").extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Captured {
    fn events(&self) -> Vec<Value> {
        let bytes = self.0.lock().expect("no panic holds it").clone();
        String::from_utf8(bytes)
            .expect("text")
            .lines()
            .map(|l| serde_json::from_str(l).expect("JSON"))
            .collect()
    }
    fn count(&self, name: &str) -> usize {
        self.events().iter().filter(|event| event["event"] == name).count()
    }
    async fn wait(&self, name: &str, count: usize) {
        let start = Instant::now();
        while self.count(name) < count {
            assert!(
                start.elapsed() < Duration::from_secs(30),
                "no {count} of {name} in {:#?}",
                self.events()
            );
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A plan on free ports whose nodes run `command`.
fn plan(dir: &Path, command: impl Fn(u16, u16, u16) -> Vec<OsString>) -> Plan {
    // Search for three ranges of free ports. No range is tried twice, because the ports of a concurrent test look free
    // until its nodes listen.
    static NEXT: AtomicU16 = AtomicU16::new(20_000);
    for base_port in
        std::iter::repeat_with(|| NEXT.fetch_add(16, Ordering::Relaxed)).take_while(|port| *port < 30_000)
    {
        let mut plan = Plan::make(dir, Some(NODES), Some(base_port), "none".into(), &[]).expect("a plan");
        if plan.check_ports().is_ok() {
            for node in &mut plan.nodes {
                let number = u16::try_from(node.number).expect("few nodes");
                node.command = command(number, node.resp.port(), node.admin.port());
            }
            plan.prepare_dir().expect("prepared");
            return plan;
        }
    }
    panic!("no free ports");
}

fn fake_plan(dir: &Path) -> Plan {
    let (program, value) = (std::env::current_exe().expect("this program"), dir.join("value"));
    plan(dir, |_, resp, admin| {
        shell(&format!(
            "{FAKE}='{resp} {admin} {}' exec '{}' --exact dev::cluster::tests::fake_node --nocapture",
            value.display(),
            program.display()
        ))
    })
}

fn shell(script: &str) -> Vec<OsString> {
    ["/bin/sh", "-c", script].map(Into::into).to_vec()
}

fn options(kill_leader_every: Option<Duration>, start_max: Duration) -> RunOptions {
    RunOptions { kill_leader_every, start_timeout: start_max }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_comes_up_survives_kills_and_stops() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let plan = fake_plan(dir.path());
    let captured = Captured::default();
    let mut screen = Screen::to(Box::new(captured.clone()), true, false);
    let (stop, stops) = mpsc::channel(2);
    let witness = captured.clone();
    let end = tokio::spawn(async move {
        witness.wait("leader-killed", 2).await;
        // Three initial starts, and the restart of the leader.
        witness.wait("node-started", 4).await;
        stop.send(()).await.expect("the cluster runs");
        stop
    });
    let rules = options(Some(Duration::from_millis(1500)), Duration::from_secs(30));
    let result = run(&plan, &rules, &mut screen, stops).await;
    drop(end.await.expect("no panic"));
    assert!(result.is_ok(), "{result:?}");

    let events = captured.events();
    let first = |name: &str| events.iter().position(|event| event["event"] == name).expect(name);
    assert!(first("starting") < first("node-started") && first("node-ready") < first("checked"));
    assert!(first("checked") < first("up") && first("up") < first("leader-killed"));
    assert_eq!(events[first("checked")]["read"], json!([2, 3]));
    assert_eq!(events[first("leader-killed")]["node"], 1);
    assert_eq!(events[first("node-died")]["reason"], "was killed by signal 9");
    assert_eq!(events[first("status")]["ready"], 3);
    assert_eq!(events.last().expect("events")["event"], "stopped");
    plan.check_ports().expect("nothing listens any more");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_startup_reports_the_cause() {
    let cases = [
        // Nodes that exit immediately fail the startup before its timeout.
        (
            "echo the disk is full; exit 3",
            Duration::from_secs(30),
            ["exited with status 3", "| the disk is full"],
        ),
        (
            "exec cat",
            Duration::from_millis(600),
            ["did not come up within 0.6 s", "node 1 is not ready, see "],
        ),
    ];
    for (script, start_max, expected) in cases {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = plan(dir.path(), |_, _, _| shell(script));
        let captured = Captured::default();
        let mut screen = Screen::to(Box::new(captured.clone()), true, false);
        let (_stop, stops) = mpsc::channel(2);
        let failure =
            run(&plan, &options(None, start_max), &mut screen, stops).await.expect_err("fails").to_string();
        for part in expected {
            assert!(failure.contains(part), "{failure} should contain {part}");
        }
        assert_eq!(captured.count("stopped"), 1, "its processes are gone");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_does_not_wait_for_a_removed_node() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut plan = fake_plan(dir.path());
    // The status does not list this number.
    plan.nodes[0].number = 9;
    plan.nodes[0].command = shell("exec cat");
    std::fs::write(plan.nodes[0].dir.join("identity"), "").expect("writes");
    let captured = Captured::default();
    let mut screen = Screen::to(Box::new(captured.clone()), true, false);
    let (_stop, stops) = mpsc::channel(2);
    let mut nodes = Nodes::start(&plan);
    let result = nodes.bring_up(&options(None, Duration::from_secs(30)), &mut screen).await;
    nodes.stop(&mut screen, stops).await;
    assert!(result.is_ok(), "{result:?}");
    let checked = captured.events().into_iter().find(|event| event["event"] == "checked").expect("checked");
    assert_eq!((&checked["wrote"], &checked["read"]), (&json!(2), &json!([3])));
}
