//! What Kubernetes and systemd need from a node: probes, a shutdown delay, notifications, and early errors.

use std::fs::{File, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use quorate_testkit::process::free_ports;
use quorate_testkit::{Client, Cluster, Running, STARTUP_TIMEOUT, wait_until};

use crate::{QUORATE, call_ok, prepare_cluster, start_cluster, wait_exit, wait_for};

/// Returns the status and body of a response, or `None` if the port is closed.
fn http_get(address: SocketAddr, path: &str) -> Option<(u16, String)> {
    let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
    let request = agent.get(format!("http://{address}{path}")).header("Host", "quorate-0.example");
    let mut response = request.call().ok()?;
    Some((response.status().as_u16(), response.body_mut().read_to_string().ok()?))
}

#[test]
fn the_probe_port_needs_no_token_and_serves_nothing_else() {
    let (mut cluster, probes) = (prepare_cluster(1, &[]), free_ports(1)[0]);
    cluster.add_args(0, &["--probe-bind", &probes.to_string()]);
    cluster.start_all();
    call_ok(&mut cluster.client(0), &["CONFIG", "SET", "requirepass", "secret"]);
    let status = |path| http_get(probes, path).expect("a response").0;
    assert_eq!(["/livez", "/readyz"].map(status), [200; 2]);
    assert!(http_get(probes, "/metrics").is_some_and(|(_, text)| text.contains("\nquorate_ready 1\n")));
    assert_eq!(["/", "/v1/cluster", "/v1/settings", "/v1/keys", "/openapi.json"].map(status), [404; 5]);
}

#[test]
fn info_reports_the_absolute_path_of_the_configuration_file() {
    let mut cluster = start_cluster(1, &[]);
    let config_file = |cluster: &Cluster| {
        let info = Client::connect(cluster.nodes[0].resp).ok()?.text(&["INFO", "server"])?;
        info.lines().find_map(|line| line.strip_prefix("config_file:")).map(str::to_owned)
    };
    assert_eq!(config_file(&cluster).as_deref(), Some(""));
    cluster.stop(0);

    let dir = cluster.dir().canonicalize().expect("the cluster's directory");
    std::fs::write(dir.join("quorate.toml"), "threads = 1").expect("a writable directory");
    let mut command = cluster.command(0);
    command.args(["--config", "./quorate.toml"]).current_dir(&dir).stderr(Stdio::null());
    let _node = Running::start(&mut command);
    let reported = wait_for("the node replies to INFO", || config_file(&cluster));
    assert_eq!(reported, dir.join("quorate.toml").display().to_string());
}

#[test]
fn during_the_shutdown_delay_a_node_is_not_ready_and_keeps_serving() {
    let mut cluster = start_cluster(3, &["--shutdown-delay", "1h"]);
    let leader = cluster.leader();
    cluster.terminate(leader);
    wait_until("the node is not ready", || {
        cluster.nodes[leader].get("/readyz").is_err_and(|error| error.contains("draining"))
    });
    wait_until("another node leads", || cluster.leader() != leader);
    assert!(cluster.nodes[leader].get("/livez").is_ok());
    call_ok(&mut cluster.client(leader), &["SET", "key", "through a new connection"]);
    cluster.terminate(leader);
    assert_eq!(wait_exit(&mut cluster, leader), Some(130));
}

#[test]
fn the_graceful_shutdown_follows_the_delay() {
    let mut cluster = start_cluster(1, &["--shutdown-delay", "500ms"]);
    let start = std::time::Instant::now();
    cluster.terminate(0);
    assert_eq!(wait_exit(&mut cluster, 0), Some(0));
    assert!(start.elapsed().as_millis() >= 500);
}

#[test]
fn systemd_is_notified_without_waiting_for_the_other_nodes() {
    let mut cluster = prepare_cluster(3, &[]);
    let path = cluster.dir().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(STARTUP_TIMEOUT)).expect("a timeout");
    let wait_line = |line: &str| {
        let mut buffer = [0; 4096];
        wait_until(line, || {
            let length = socket.recv(&mut buffer).expect("a notification");
            String::from_utf8_lossy(&buffer[..length]).lines().any(|found| found.starts_with(line))
        });
    };
    let mut command = cluster.command(0);
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "60000000").env_remove("WATCHDOG_PID");
    // A pipe on standard input allows a graceful shutdown without a signal.
    command.arg("--stop-with-stdin").stdin(Stdio::piped()).stderr(Stdio::null());
    let mut node = Running::start(&mut command);
    wait_line("READY=1");
    (0..2).for_each(|_| wait_line("WATCHDOG=1"));
    (1..3).for_each(|i| cluster.spawn(i));
    wait_line("STATUS=ready");
    (1..3).for_each(|i| cluster.kill(i));
    wait_line("STATUS=not ready: ");
    wait_line("WATCHDOG=1");
    drop(node.0.stdin.take());
    wait_line("STOPPING=1");
}

#[cfg(target_os = "linux")]
#[test]
fn a_node_reports_to_an_abstract_socket_and_stays_live_during_a_long_read() {
    use std::io::Write as _;
    use std::os::linux::net::SocketAddrExt as _;

    let cluster = prepare_cluster(1, &["--threads", "1"]);
    let name = format!("quorate-test-{}", cluster.nodes[0].resp.port());
    let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).expect("a short name");
    let socket = UnixDatagram::bind_addr(&address).expect("a socket");
    socket.set_read_timeout(Some(STARTUP_TIMEOUT)).expect("a timeout");
    let next = || {
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer).expect("a notification");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    let mut command = cluster.command(0);
    command
        .env("NOTIFY_SOCKET", format!("@{name}"))
        .env("WATCHDOG_USEC", "60000000")
        .env_remove("WATCHDOG_PID");
    let _node = Running::start(command.stderr(Stdio::null()));
    wait_until("the node is ready", || next().contains("STATUS=ready"));
    call_ok(&mut cluster.client(0), &["CONFIG", "SET", "script-max-steps", "10000000000"]);

    let mut reader = std::net::TcpStream::connect(cluster.nodes[0].resp).expect("a connection");
    reader.write_all(b"EVAL_RO \"while true do redis.call('GET', 'k') end\" 0\r\n").expect("a request");
    for _ in 0..3 {
        assert!(next().contains("WATCHDOG=1"));
        assert!(cluster.nodes[0].get("/livez").is_ok());
    }
    reader.set_nonblocking(true).expect("a socket");
    assert!(reader.peek(&mut [0]).is_err(), "the script is still running");
}

#[test]
fn stopping_a_node_that_waits_for_its_peers_logs_no_error() {
    let mut cluster = start_cluster(3, &[]);
    (0..3).for_each(|i| cluster.kill(i));
    let mut command = cluster.command(0);
    command.arg("--stop-with-stdin").stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut node = Running::start(&mut command);
    wait_until("the node waits", || {
        cluster.nodes[0].get("/readyz").is_err_and(|why| why.contains("waiting for"))
    });
    drop(node.0.stdin.take());
    let log = std::io::read_to_string(node.0.stderr.take().expect("a pipe")).expect("the log");
    assert!(!log.contains(" ERROR ") && !log.contains("startup aborted"), "{log}");
}

#[test]
fn an_unwritable_volume_is_reported_before_the_cluster_forms() {
    let cluster = prepare_cluster(3, &[]);
    let data = &cluster.nodes[0].data;
    std::fs::create_dir(data).expect("created");
    std::fs::set_permissions(data, Permissions::from_mode(0o555)).expect("changed");
    // Root may write anywhere, and another user may be unable to reach the binary by its path.
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(File::open(QUORATE).expect("the binary")).arg("serve").args(cluster.flags(0));
    let mut uid = rustix::process::geteuid().as_raw();
    if uid == 0 {
        uid = 65_534;
        command.uid(uid).gid(uid);
    }
    let mut node = Running::start(command.stderr(Stdio::piped()));
    let status = wait_for("the node exits", || node.0.try_wait().expect("our own child"));
    let log = std::io::read_to_string(node.0.stderr.take().expect("a pipe")).expect("a log");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains(&format!("as uid {uid}, gid ")) && log.contains("set fsGroup: "), "{log}");
}
