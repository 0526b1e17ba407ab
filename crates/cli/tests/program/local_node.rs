//! Admin commands without flags, on the host of a configured node.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use quorate_testkit::process::free_ports;
use quorate_testkit::{Authority, Outcome, Running, Valid, wait_until};
use tempfile::TempDir;

use crate::{TOKEN, quorate};

const OTHER_TOKEN: &str = "fedcba9876543210";

struct Host {
    dir: TempDir,
    /// For clients, peers and the admin API.
    ports: Vec<SocketAddr>,
}

impl Host {
    fn new() -> Host {
        let host = Host { dir: tempfile::tempdir().unwrap(), ports: free_ports(3) };
        fs::write(host.path("token"), TOKEN).unwrap();
        fs::write(host.path("other-token"), OTHER_TOKEN).unwrap();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn configure(&self, more: &str) {
        let [resp, peer, admin] = self.ports[..] else { unreachable!() };
        let text = format!(
            "node = 1\npeers = '1={peer}'\npeer-bind = '{peer}'\nresp-bind = '{resp}'\nadmin-bind = '{admin}'\n\
             data-dir = 'data'\n{more}"
        );
        fs::write(self.path("quorate.toml"), text).unwrap();
    }

    fn start(&self, more: &str) -> Running {
        self.configure(more);
        let mut serve = quorate("serve --config quorate.toml");
        let node = Running::start(serve.current_dir(&self.dir).stderr(Stdio::null()));
        // Until the node listens, a command would look for it on the default address.
        wait_until("the node listens", || std::net::TcpStream::connect(self.ports[2]).is_ok());
        wait_until("the node is ready", || self.run("health").code == 0);
        node
    }

    fn run(&self, line: &str) -> Outcome {
        Outcome::of(quorate(line).current_dir(&self.dir).env("QUORATE_CONFIG", "quorate.toml"))
    }

    /// Cron sends mail if a job writes to standard error.
    #[track_caller]
    fn succeeds_quietly(&self, line: &str) {
        assert_eq!(self.run(line).success().err, "", "{line}");
    }
}

#[test]
fn a_token_in_the_configuration_does_not_reduce_access() {
    let host = Host::new();
    let _node = host.start("admin-read-token-file = 'token'");
    for edited in
        ["admin-read-token-file = 'token'", "admin-token-file = 'token'", "admin-token-file = 'other-token'"]
    {
        host.configure(edited);
        for line in ["cluster status", "cluster slow", "cluster snapshot", "backup nightly --force"] {
            host.succeeds_quietly(line);
        }
    }
    assert_eq!(host.run("cluster snapshot --token-file token").code, 3, "a flag is obeyed");
}

#[test]
fn the_read_only_token_is_used_if_the_admin_token_is_unreadable_or_rejected() {
    let host = Host::new();
    let _node = host.start("admin-token-file = 'token'\nadmin-read-token-file = 'other-token'");
    fs::write(host.path("new-token"), "not-yet-in-effect").unwrap();
    for file in ["missing", "new-token"] {
        host.configure(&format!("admin-token-file = '{file}'\nadmin-read-token-file = 'other-token'"));
        for line in ["cluster status", "cluster slow", "health --metrics", "bug-report -"] {
            host.succeeds_quietly(line);
        }
        assert_eq!(host.run("cluster snapshot").code, 3);
    }
}

#[test]
fn tls_needs_no_token_and_no_certificate_for_loopback() {
    let (host, ca) = (Host::new(), Authority::new("ca"));
    let (certificate, key) = ca.issue(host.dir.path(), "node", &["a.invalid"], Valid::Now);
    let ca = ca.write(host.dir.path(), "ca");
    let _node = host.start(&format!(
        "admin-tls = true\ntls-cert-file = {certificate:?}\ntls-key-file = {key:?}\ntls-ca-cert-file = {ca:?}"
    ));
    for line in ["cluster status", "backup nightly"] {
        host.succeeds_quietly(line);
    }
}

#[test]
fn export_and_import_give_advice_only_on_a_terminal() {
    let host = Host::new();
    let _node = host.start("");
    for line in ["export dump.rdb".to_owned(), format!("import dump.rdb --to {}", host.ports[0])] {
        let output = host.run(&line).success();
        // A slow run reports its progress.
        assert!(!output.err.contains("note:"), "{line}: {output:?}");
    }
}
