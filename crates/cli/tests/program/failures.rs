//! Error messages of the binary: one line that says what failed, on what and why, with each cause once.

use std::net::TcpListener;
use std::path::Path;

use quorate_testkit::process::free_ports;
use quorate_testkit::{Authority, Outcome, Valid, fixed_server};

use crate::{Fake, quorate, run_quorate, serve_with};

/// Runs a command that must fail, and returns its single error line.
fn error_line(line: &str, code: i32) -> String {
    let ran = run_quorate(line);
    assert_eq!((ran.code, ran.out.as_str()), (code, ""), "{line}: {}", ran.err);
    let mut own = ran.err.lines().filter(|line| line.starts_with("quorate: "));
    let error = own.next().unwrap_or_else(|| panic!("{line}: {}", ran.err)).to_owned();
    assert!(own.next().is_none() && ran.err.ends_with(&format!("{error}\n")), "{line}: {}", ran.err);
    error
}

/// Checks that no part of a message is repeated.
fn check_once(line: &str, error: &str) {
    let parts: Vec<_> = error.split(": ").skip(1).collect();
    for (i, part) in parts.iter().enumerate() {
        let again = parts[i + 1..].iter().any(|later| later.contains(part));
        // Short parts, such as names of settings, may recur in the advice.
        assert!(!again || part.len() < 12, "{line}: {part:?} is repeated: {error}");
    }
}

fn check(cases: &[(String, i32, &[&str])]) {
    for (line, code, expected) in cases {
        let error = error_line(line, *code);
        for part in *expected {
            assert!(error.contains(part), "{line}: {part:?} is missing: {error}");
        }
        check_once(line, &error);
    }
}

#[test]
fn a_wrong_port_or_scheme_is_named() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let at = |name: &str| dir.path().join(name).display().to_string();
    let ca = Authority::new("ours").write(dir.path(), "ca").display().to_string();
    std::fs::write(at("dump.rdb"), b"REDIS0003\xff").expect("writes");
    let (redis, _) = fixed_server(b"-NOAUTH Authentication required.\r\n");
    let (tls, _) = fixed_server(b"\x15\x03\x03\x00\x02\x02\x32");
    let (web, _) = fixed_server(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let (silent, _) = fixed_server(b"");
    let closed = free_ports(1)[0];
    let mut cases = Vec::new();
    for command in ["cluster status", "cluster drain 1", "health", &format!("backup {}", at("backup"))] {
        let with_url = |url: String| format!("{command} --cacert {ca} --url {url}");
        cases.extend::<[(String, i32, &[&str]); 7]>([
            (with_url(redis.to_string()), 4, &["is a Redis client port", "8379"]),
            (with_url(format!("https://{redis}")), 4, &["is a Redis client port"]),
            (with_url(tls.to_string()), 4, &["requires TLS: use https://"]),
            (with_url(format!("https://{web}")), 4, &["does not use TLS: use http://"]),
            (with_url(web.to_string()), 5, &["status 404", "does not look like a Quorate admin API"]),
            (with_url(silent.to_string()), 5, &["closed the connection without a response; the admin API"]),
            (
                with_url(closed.to_string()),
                4,
                &["cannot reach http://127.0.0.1:", "connection refused", "--url"],
            ),
        ]);
    }
    let import = format!("import {} --to", at("dump.rdb"));
    cases.extend::<[(String, i32, &[&str]); 11]>([
        (format!("{import} {web}"), 1, &["unexpected reply from 127.0.0.1:"]),
        (format!("{import} {closed}"), 4, &["connecting to 127.0.0.1:", "refused"]),
        (format!("export {} --from {web}", at("out.rdb")), 1, &["unexpected reply from 127.0.0.1:"]),
        (format!("{import} {}", web.port()), 1, &["127.0.0.1:", "port for Redis clients"]),
        (
            format!("export {} --from {silent}", at("out.rdb")),
            4,
            &["without a reply", "port for Redis clients"],
        ),
        (
            format!("export {} --from rediss://{redis} --cacert {ca}", at("out.rdb")),
            4,
            &["use the server's TLS port"],
        ),
        (format!("bench rediss://{redis} --cacert {ca}"), 4, &["use the server's TLS port"]),
        (format!("bench redis://{silent}"), 4, &["without a reply", "port for Redis clients"]),
        (
            format!("bench {}", closed.port()),
            4,
            &["cannot run the benchmark against 127.0.0.1:", "refused", "HOST:PORT"],
        ),
        (format!("bench {web}"), 4, &["cannot run the benchmark against 127.0.0.1:", "invalid RESP reply"]),
        (format!("bench {redis}"), 3, &["cannot run the benchmark against 127.0.0.1:", "--password-file"]),
    ]);
    check(&cases);
}

#[test]
fn url_with_a_path_gets_a_hint() {
    let served = serve_with(Fake::default(), None);
    let url = format!("--url http://{}", served.address);
    let error =
        error_line(&format!("{} status", served.cluster.replace(&url, &format!("{url}/v1/cluster"))), 3);
    assert!(error.ends_with(&url), "{error}");
}

#[test]
fn untrusted_certificate_gets_a_hint() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (ours, foreign) = (Authority::new("ours"), Authority::new("foreign"));
    let ca = foreign.write(dir.path(), "foreign").display().to_string();
    let (cert, key) = ours.issue(dir.path(), "node", &["127.0.0.1"], Valid::Now);
    let files = quorate_tls::Files { cert, key, ca: None };
    let served = serve_with(Fake::default(), Some(files));
    let line = format!("cluster status --cacert {ca} --url https://{}", served.address);
    let plainly = format!("cluster status --url http://{}", served.address);
    check(&[
        (line, 4, &["cannot reach https://127.0.0.1:", "not signed by a trusted CA", "--cacert"]),
        (plainly, 4, &["requires TLS: use https://"]),
    ]);
}

#[test]
fn the_environment_selects_the_cas_of_the_system() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (ours, cas) = (Authority::new("ours"), dir.path().join("cas"));
    std::fs::create_dir(&cas).expect("creates");
    let (ca, foreign) = (ours.write(&cas, "ca"), Authority::new("foreign").write(dir.path(), "foreign"));
    let (cert, key) = ours.issue(dir.path(), "node", &["127.0.0.1"], Valid::Now);
    let served = serve_with(Fake::default(), Some(quorate_tls::Files { cert, key, ca: None }));
    let run = |line: &str, variable: &str, path: &Path| {
        Outcome::of(quorate(line).env_remove("SSL_CERT_FILE").env_remove("SSL_CERT_DIR").env(variable, path))
    };
    // The admin client and the RESP client load their CAs separately.
    let token = dir.path().join("token");
    std::fs::write(&token, crate::TOKEN).expect("writes");
    let status = format!("cluster status --url https://{} --token-file {}", served.address, token.display());
    let export =
        format!("export {} --from rediss://{}", dir.path().join("out.rdb").display(), served.address);
    for line in [&status, &export] {
        run(line, "SSL_CERT_FILE", &foreign).expect(4, "not signed by a trusted CA");
        let missing = run(line, "SSL_CERT_FILE", &dir.path().join("missing.crt"));
        assert!(missing.code == 2 && missing.err.contains("missing.crt"), "{line}: {}", missing.err);
        for (variable, path) in [("SSL_CERT_FILE", &ca), ("SSL_CERT_DIR", &cas)] {
            let trusted = run(line, variable, path);
            assert!(!trusted.err.contains("certificate"), "{line} with {variable}: {}", trusted.err);
        }
    }
    assert_eq!(run(&status, "SSL_CERT_FILE", &ca).code, 0);
}

#[test]
fn a_wrong_path_or_file_is_named() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let at = |name: &str| dir.path().join(name).display().to_string();
    let (directory, missing, rdb) = (dir.path().display().to_string(), at("missing"), at("dump.rdb"));
    std::fs::write(&rdb, b"REDIS0011\xfa\x09redis-ver").expect("writes");
    std::fs::write(at("toml"), "threads = 1\nnode = = 2\n").expect("writes");
    std::fs::write(at("empty"), "").expect("writes");
    std::fs::write(at("manifest"), "file a.1.base.rdb seq 1 type b\n").expect("writes");
    // Not even root can create a directory below a file.
    let below = at("dump.rdb/below");
    // A socket stands in for a device: it must not be replaced.
    let socket = at("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).expect("a free name");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = taken.local_addr().expect("bound");
    let node = "--node 1 --peers 1=127.0.0.1:1 --peer-bind 127.0.0.1:0 --admin-bind 127.0.0.1:0";
    let node = |more: &str| format!("serve {node} --resp-bind 127.0.0.1:0 --data-dir {} {more}", at("data"));
    let restore =
        |file: &str| format!("restore {file} --node 1 --peers 1=127.0.0.1:1 --data-dir {}", at("new"));
    let gone: &[&str] = &["missing", "No such file or directory"];
    let in_use = "Address already in use";
    check(&[
        (format!("verify {missing}"), 1, gone),
        (format!("verify {directory}"), 1, &["holds no backup"]),
        (
            format!("verify {rdb}"),
            1,
            &["dump.rdb is not a Quorate backup", "Redis RDB file", "`quorate import`"],
        ),
        (format!("verify {}", at("empty")), 1, &["is not a Quorate backup", "it is empty"]),
        (format!("verify {}", at("manifest")), 1, &["is not a Quorate backup", "Redis AOF manifest"]),
        (format!("backup {socket} --force"), 2, &["socket: not a regular file"]),
        (format!("export {socket} --from 127.0.0.1:1"), 2, &["socket: it exists and is not a regular file"]),
        (restore(&missing), 1, gone),
        (restore(&rdb), 1, &["dump.rdb is not a Quorate backup", "`quorate import`"]),
        (format!("import {missing} --dry-run"), 1, gone),
        (
            format!("import {} --dry-run", at("toml")),
            1,
            &["toml is neither an RDB file nor an append-only file"],
        ),
        (format!("cluster status --token-file {missing}"), 2, gone),
        (format!("bench --password-file {missing}"), 2, gone),
        (format!("health --tls --cacert {missing}"), 2, gone),
        (node(&format!("--config {missing}")), 2, gone),
        (node(&format!("--config {directory}")), 2, &["Is a directory"]),
        (node(&format!("--config {}", at("toml"))), 2, &["line 2"]),
        (node(&format!("--secret-file {missing}")), 2, gone),
        (node(&format!("--admin-tls --tls-cert-file {missing} --tls-key-file {missing}")), 2, gone),
        (node(&format!("--data-dir {below}")), 1, &["dump.rdb/below", "Not a directory"]),
        (node(&format!("--resp-bind {taken}")), 1, &["resp-bind", in_use, "stop the process"]),
        (node(&format!("--admin-bind {taken}")), 1, &["admin-bind", in_use, "stop the process"]),
        (node(&format!("--peer-bind {taken}")), 1, &["peer-bind", in_use, "stop the process"]),
        (format!("dev --dir {below}"), 1, &["dump.rdb/below", "Not a directory"]),
    ]);
}

#[test]
fn a_node_without_a_cluster_says_how_it_gets_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let binds = "--resp-bind 127.0.0.1:0 --admin-bind 127.0.0.1:0 --peer-bind 127.0.0.1:0";
    let data = dir.path().join("data");
    for line in [
        format!("serve --data-dir {}", data.display()),
        format!("serve --node 1 {binds} --data-dir {}", data.display()),
    ] {
        check(&[(line, 2, &["set peers to form a new cluster, or join"])]);
    }
    assert!(!data.exists(), "nothing is begun");
}

#[test]
fn misplaced_subcommand_gets_a_hint() {
    run_quorate("status").expect_error(2, "tip: use 'quorate cluster status'");
}
