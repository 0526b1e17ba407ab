//! Black-box tests of the binary: its output and its exit status.

#[path = "program/embedded.rs"]
mod embedded;
#[path = "program/failures.rs"]
mod failures;
#[path = "program/local_node.rs"]
mod local_node;
#[path = "program/setup.rs"]
mod setup;
#[path = "program/setup_changes.rs"]
mod setup_changes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_engine::admin::{Call, ClusterStatus, Done, Refusal, RefusalKind};
use quorate_server::Secret;
use quorate_server::admin::{self, AdminBackend, AdminOptions, Limits, router, run};
use quorate_testkit::process::free_ports;
use quorate_testkit::{Outcome, Running, wait_until};
use quorate_tls::{ClientCertificates, Protocols, Server, ServerOptions};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

const TOKEN: &str = "0123456789abcdef";

fn quorate(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
        command.env_remove(name);
    }
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command
}

fn run_quorate(line: &str) -> Outcome {
    Outcome::of(&mut quorate(line))
}

/// A fake admin backend with scripted responses.
#[derive(Default)]
struct Fake {
    calls: Mutex<Vec<Value>>,
    /// The next responses; the last one repeats. `None` is a successful change.
    rejections: Mutex<Vec<Option<RefusalKind>>>,
    no_quorum: bool,
}

impl AdminBackend for Fake {
    fn status(&self) -> BoxFuture<'_, admin::StatusResponse> {
        let status = ClusterStatus {
            cluster: "abcd".into(),
            answered_by: 1,
            term: 3,
            leader: if self.no_quorum { None } else { Some(1) },
            committed: 9,
            quorum: !self.no_quorum,
            joint: false,
            feature_level: 1,
            nodes: BTreeMap::new(),
        };
        async { status.into() }.boxed()
    }
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.calls.lock().expect("calls").push(serde_json::to_value(call).expect("JSON"));
        let mut rejections = self.rejections.lock().expect("rejections");
        let next =
            if rejections.len() > 1 { rejections.remove(0) } else { rejections.first().copied().flatten() };
        let response = match next {
            Some(kind) => Err(Refusal { kind, detail: "because of the test".into() }),
            None => Ok(Done { changed: true, message: "done so".into(), nodes: vec![4] }),
        };
        async { response }.boxed()
    }
    fn live(&self) -> bool {
        true
    }
    fn ready(&self) -> Result<(), quorate_engine::NotReady> {
        Ok(())
    }
    fn users(&self, _must_be_current: bool) -> BoxFuture<'_, Result<quorate_commands::Users, Refusal>> {
        panic!("these tests send no Redis login")
    }
}

/// Serves the fake until the test ends.
struct Served {
    address: SocketAddr,
    fake: Arc<Fake>,
    shutdown: CancellationToken,
    thread: Option<std::thread::JoinHandle<()>>,
    /// Holds the file `token`.
    dir: tempfile::TempDir,
    /// The start of a `cluster` command, with the flags for this server.
    cluster: String,
}

fn serve(fake: Fake) -> Served {
    serve_with(fake, None)
}

/// Like `serve`, with TLS if `tls` is given.
fn serve_with(fake: Fake, tls: Option<quorate_tls::Files>) -> Served {
    let (fake, shutdown) = (Arc::new(fake), CancellationToken::new());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("for tokio");
    let address = listener.local_addr().expect("bound");
    let options = AdminOptions { token: Some(Secret::new(TOKEN).into()), ..AdminOptions::default() };
    let (backend, stop) = (Arc::clone(&fake), shutdown.clone());
    let tls = tls.map(|files| {
        let clients = ClientCertificates::No;
        let options = ServerOptions { name: "admin", files, clients, protocols: Protocols::default() };
        Server::load(options).expect("a certificate")
    });
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
            run(listener, tls, router(backend, &options), Limits::default(), stop).await;
        });
    });
    let dir = tempfile::tempdir().expect("a temporary directory");
    let token = dir.path().join("token");
    std::fs::write(&token, TOKEN).expect("writes");
    let cluster = format!("cluster --url http://{address} --token-file {}", token.display());
    Served { address, fake, shutdown, thread: Some(thread), dir, cluster }
}

impl Served {
    /// Runs a subcommand of `quorate cluster` against this server.
    fn run(&self, line: &str) -> Outcome {
        run_quorate(&format!("{} {line}", self.cluster))
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.shutdown.cancel();
        self.thread.take().expect("dropped once").join().expect("no panic");
    }
}

#[test]
fn each_subcommand_makes_its_call() {
    let served = serve(Fake::default());
    let cases = [
        ("promote 4 5", vec![json!({"call":"promote","nodes":[4,5],"force":false})]),
        ("demote 4 --force", vec![json!({"call":"demote","nodes":[4],"force":true})]),
        ("remove 4 5", vec![json!({"call":"remove","nodes":[4,5],"force":false})]),
        ("replace 1 4", vec![json!({"call":"replace","old":1,"new":4,"force":false})]),
        ("transfer", vec![json!({"call":"transfer","to":null})]),
        ("transfer 2", vec![json!({"call":"transfer","to":2})]),
        ("drain 1", vec![json!({"call":"drain","node":1,"on":true})]),
        ("undrain 1", vec![json!({"call":"drain","node":1,"on":false})]),
        ("snapshot", vec![json!({"call":"snapshot","node":null})]),
        (
            "add --peer h:1 --promote",
            vec![
                json!({"call":"add","number":null,"addresses":{"peer":"h:1","resp":"","admin":"","sentinel":""}}),
                json!({"call":"promote","nodes":[4],"force":false}),
            ],
        ),
    ];
    for (line, calls) in cases {
        let ran = served.run(line);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{line}");
        assert_eq!(ran.out, "done so\n".repeat(calls.len()), "{line}");
        assert_eq!(std::mem::take(&mut *served.fake.calls.lock().expect("calls")), calls, "{line}");
    }
    assert_eq!(
        served.run("--json snapshot").json(),
        json!({"changed": true, "message": "done so", "nodes": [4]})
    );
}

#[test]
fn each_kind_of_rejection_has_its_exit_status() {
    let cases = [
        (RefusalKind::Unsafe, 3),
        (RefusalKind::NotFound, 3),
        (RefusalKind::Invalid, 3),
        (RefusalKind::Busy, 4),
        (RefusalKind::Unavailable, 4),
        (RefusalKind::Timeout, 5),
        (RefusalKind::Internal, 1),
    ];
    for (kind, code) in cases {
        let served = serve(Fake { rejections: vec![Some(kind)].into(), ..Fake::default() });
        let text = served.run("demote 1");
        assert_eq!((text.code, text.err.as_str()), (code, "quorate: because of the test\n"), "{kind:?}");
        let json = served.run("demote 1 --json");
        let problem: Value = serde_json::from_str(&json.err).expect("a problem");
        assert_eq!((json.code, &problem["detail"]), (code, &json!("because of the test")));
    }
    let served = serve(Fake::default());
    run_quorate(&format!("cluster status --url http://{}", served.address))
        .expect_error(3, "--token-file FILE");
    std::fs::write(served.dir.path().join("token"), "fedcba9876543210").expect("writes");
    let wrong = served.run("--json status");
    let problem: Value = serde_json::from_str(&wrong.err).expect("a problem");
    assert_eq!((wrong.code, &problem["kind"]), (3, &json!("unauthorized")));
    assert!(problem["detail"].as_str().is_some_and(|text| text.contains("rejected the token")), "{problem}");
    for wrong in
        ["frobnicate", "cluster status --token-file /nowhere", "serve --threads x", "dev --base-port 65000"]
    {
        assert_eq!(run_quorate(wrong).code, 2, "{wrong}");
    }
}

#[test]
fn status_is_printed_and_sets_the_exit_status() {
    let served = serve(Fake::default());
    let healthy = served.run("status");
    assert!(
        healthy.out.starts_with("cluster abcd: quorum, leader 1, term 3, committed 9 (seen by node 1)\nID ")
    );
    assert_eq!(healthy.code, 0);

    let served = serve(Fake { no_quorum: true, ..Fake::default() });
    let unhealthy = served.run("status");
    assert!(unhealthy.out.starts_with("cluster abcd: NO QUORUM, no leader"), "{}", unhealthy.out);
    assert_eq!((unhealthy.code, unhealthy.err.as_str()), (4, ""));
}

#[test]
fn unreachable_node_is_skipped() {
    let served = serve(Fake::default());
    let gone = free_ports(1)[0];
    let both = served.cluster.replace("--url ", &format!("--url http://{gone},"));
    assert_eq!(run_quorate(&format!("{both} status")).code, 0);
    run_quorate(&format!("cluster status --url http://{gone}"))
        .expect_error(4, "cannot reach http://127.0.0.1:");
}

#[test]
fn unavailable_node_is_skipped_for_the_next() {
    let starting = serve(Fake {
        no_quorum: true,
        rejections: vec![Some(RefusalKind::Unavailable)].into(),
        ..Fake::default()
    });
    let served = serve(Fake::default());
    let both = served.cluster.replace("--url ", &format!("--url http://{},", starting.address));
    run_quorate(&format!("{both} status")).success();
    let change = run_quorate(&format!("{both} drain 1"));
    assert_eq!((change.code, change.out.as_str()), (0, "done so\n"), "{}", change.err);
    // Any other rejection is final, and no other node is tried.
    *starting.fake.rejections.lock().expect("rejections") = vec![Some(RefusalKind::Unsafe)];
    assert_eq!(run_quorate(&format!("{both} drain 1")).code, 3);
    assert_eq!(served.fake.calls.lock().expect("calls").len(), 1);
}

#[test]
fn waiting_tries_again_while_the_cluster_is_busy() {
    let busy = || vec![Some(RefusalKind::Busy), None].into();
    let served = serve(Fake { rejections: busy(), ..Fake::default() });
    assert_eq!(served.run("promote 4").code, 4);
    *served.fake.rejections.lock().expect("rejections") = vec![Some(RefusalKind::Busy), None];
    let waited = served.run("promote 4 --wait 1m");
    assert_eq!((waited.code, waited.out.as_str()), (0, "done so\n"));
    assert_eq!(served.fake.calls.lock().expect("calls").len(), 3);
}

#[test]
fn settings_are_printed_and_checked() {
    let printed = run_quorate("serve --print-config --node 1 --peers 1=127.0.0.1:1 --peer-bind 127.0.0.1:1");
    assert_eq!((printed.code, printed.err.as_str()), (0, ""));
    assert!(printed.out.contains("node = \"1\" # --node\n"), "{}", printed.out);
    let open = run_quorate("serve --node 1 --peers 1=10.0.0.1:1");
    assert_eq!(open.code, 2);
    assert!(open.err.starts_with("quorate: secret-file: "), "{}", open.err);
}

#[test]
fn documented_configurations_are_valid() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = dir.path().join("quorate.toml");
    for name in ["deploy.md", "administration.md"] {
        let path = format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"));
        let page = std::fs::read_to_string(path).expect("docs");
        let block = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
        std::fs::write(&settings, block.expect("a configuration file")).expect("writes");
        // No entry of the example's `peers` names this host.
        run_quorate(&format!("serve --config {} --node 1 --print-config", settings.display())).success();
    }
}

#[test]
fn a_password_is_any_first_line() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dump, file) = (dir.path().join("dump.rdb"), dir.path().join("password"));
    std::fs::write(&dump, b"REDIS0003\xff").expect("writes");
    std::fs::write(&file, "päss word\n").expect("writes");
    let import = format!("import {} --to 127.0.0.1:1 --password-file {}", dump.display(), file.display());
    // It gets as far as to connect.
    run_quorate(&import).expect(4, "");
}

#[test]
fn completions_and_version_are_printed() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run_quorate(&format!("completions {shell}"));
        assert!(script.code == 0 && script.out.contains("kill-leader-every"), "{shell}");
    }
    let text = run_quorate("version").out;
    assert!(text.starts_with(concat!("quorate ", env!("CARGO_PKG_VERSION"))), "{text}");
    let json = run_quorate("version --json").json();
    let formats = json["formats"].as_object().expect("formats by name");
    assert!(!formats.is_empty());
    let documented = documented_formats();
    for (name, version) in formats {
        let (version, line) = (version.to_string(), format!("  {name} {version}\n"));
        assert!(text.contains(&line), "{line:?} in {text}");
        assert_eq!(documented.get(name), Some(&version), "{name} in docs/formats.md");
    }
    assert_eq!(documented.len(), formats.len(), "{documented:?}");
}

#[test]
fn manual_pages_are_written() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let man_dir = dir.path().join("share/man1");
    run_quorate(&format!("man {}", man_dir.display())).success();
    for (page, flag) in [("serve", "secret"), ("cluster-promote", "wait"), ("import", "dry")] {
        let text = std::fs::read_to_string(man_dir.join(format!("quorate-{page}.1"))).expect("a page");
        assert!(text.contains(flag), "{page}: {text}");
    }
    let not_a_directory = man_dir.join("quorate.1").display().to_string();
    run_quorate(&format!("man {not_a_directory}")).expect_error(1, &not_a_directory);
}

/// The formats in the table of docs/formats.md that have a number.
fn documented_formats() -> BTreeMap<String, String> {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/formats.md")).expect("docs");
    let rows = page.lines().filter_map(|line| {
        let mut cells = line.strip_prefix("| [")?.split('|');
        let name = cells.next()?.split(']').next()?;
        let version = cells.next()?.trim();
        version.parse::<u32>().is_ok().then(|| (name.to_owned(), version.to_owned()))
    });
    rows.collect()
}

#[test]
fn closed_stdout_is_not_a_failure() {
    let mut child =
        quorate("completions zsh").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("waited for");
    assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(0), &b""[..]));
}

#[test]
fn watch_runs_until_killed() {
    let served = serve(Fake::default());
    let out = served.dir.path().join("out");
    let file = std::fs::File::create(&out).expect("a file");
    let watch =
        Running::start(quorate(&format!("{} --json status --watch=20ms", served.cluster)).stdout(file));
    wait_until("three lines are printed", || {
        std::fs::read_to_string(&out).expect("text").lines().count() >= 3
    });
    drop(watch);
    let text = std::fs::read_to_string(&out).expect("text");
    let status: Value = serde_json::from_str(text.lines().next().expect("a line")).expect("JSON");
    assert_eq!(status["cluster"], "abcd");
}

#[test]
fn bench_fails_without_a_server() {
    let address = free_ports(1)[0];
    let ran_out = run_quorate(&format!("bench {address} -n 10 --timeout 1s"));
    assert_eq!((ran_out.code, ran_out.out.as_str()), (4, ""));
    assert!(ran_out.err.contains(&format!("cannot run the benchmark against {address}")), "{}", ran_out.err);
    for wrong in ["--verify", "--mix nonsense", "--connections 1 --threads 2", "--profile P1 --prefill"] {
        assert_eq!(run_quorate(&format!("bench {address} {wrong}")).code, 2, "{wrong}");
    }
}

#[test]
fn a_node_disables_transparent_huge_pages() {
    let cluster = quorate_testkit::process::Cluster::start(env!("CARGO_BIN_EXE_quorate"), 1, &[]);
    let pid = std::fs::read_to_string(cluster.nodes[0].data.join("lock")).expect("the lock names its holder");
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim())).expect("the node runs");
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
