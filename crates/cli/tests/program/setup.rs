//! `quorate init` and `quorate install`, in a temporary directory. `tests/docs/run` covers real hosts.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use quorate_testkit::process::free_ports;
use quorate_testkit::{Authority, Outcome, Running, Valid, wait_until};
use serde_json::Value;

use crate::{quorate, run_quorate};

const HOSTS: &str = "192.0.2.201 192.0.2.202 192.0.2.203";

/// Returns all files below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(&path).unwrap())].into() }
        })
        .collect()
}

#[track_caller]
pub(crate) fn succeeds(line: &str) -> String {
    run_quorate(line).success().out
}

#[track_caller]
pub(crate) fn changes_nothing(dir: &Path, line: &str, code: i32, message: &str) {
    let before = files(dir);
    run_quorate(line).expect(code, message);
    assert!(files(dir) == before, "{line} has changed a file");
}

pub(crate) fn bundle(dir: &Path, host: &str) -> Value {
    serde_json::from_slice(&fs::read(dir.join(format!("{host}.bundle"))).unwrap()).unwrap()
}

#[test]
fn a_mistake_or_a_repetition_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, init) = (dir.path(), format!("init --dir {}", dir.path().join("site").display()));
    for (more, message) in [
        ("192.0.2.201 192.0.2.202", "expected an odd number"),
        ("192.0.2.201 192.0.2.202 192.0.2.201", "named twice"),
        ("--renew", "holds no cluster"),
        ("192.0.2.201 --set election=soon", "invalid duration"),
        ("192.0.2.201 --set electoin=1s", "did you mean election"),
        ("192.0.2.201 --set node=2", "its own value"),
        ("192.0.2.201 --port 16379", "use the same address"),
    ] {
        changes_nothing(dir, &format!("{init} {more}"), 2, message);
    }
    succeeds(&format!("{init} {HOSTS}"));
    assert!(files(dir).keys().all(|file| fs::metadata(file).unwrap().permissions().mode() & 0o77 == 0));
    changes_nothing(dir, &format!("{init} {HOSTS}"), 0, "Nothing was changed");
    for (more, message) in [
        ("192.0.2.201", "use --add or --replace"),
        (&format!("{HOSTS} --profile hsts"), "with other options"),
        ("--add 192.0.2.204 192.0.2.205 192.0.2.206", "expected an odd number"),
        ("--remove 192.0.2.203", "expected an odd number"),
        ("--add 192.0.2.204 192.0.2.203", "which include 192.0.2.203"),
        ("--replace 192.0.2.209=192.0.2.204", "but not 192.0.2.209"),
    ] {
        changes_nothing(dir, &format!("{init} {more}"), 2, message);
    }
    fs::remove_file(dir.join("site/secret")).unwrap();
    changes_nothing(dir, &format!("{init} --renew"), 2, "secret is missing");
}

#[test]
fn the_first_steps_test_the_backup_or_say_that_there_is_none() {
    for (more, expected) in [("", "no continuous backup"), ("--archive s3://backups/a", "quorate drill")] {
        let dir = tempfile::tempdir().unwrap();
        let init = format!("init --dir {} {HOSTS}", dir.path().display());
        changes_nothing(dir.path(), &format!("{init} --archive backups"), 2, "expected an absolute path");
        assert!(succeeds(&format!("{init} {more}")).contains(expected), "{more}");
        assert_eq!(bundle(dir.path(), "192.0.2.201")["settings"]["archive"].as_str(), more.split(' ').nth(1));
    }
}

#[test]
fn an_empty_resp_bind_closes_the_plaintext_port_or_says_that_it_stays() {
    for (more, bind) in
        [("--set tls-port=0.0.0.0:6380", Some("")), ("", None), ("--set unixsocket=/run/q.sock", None)]
    {
        let dir = tempfile::tempdir().unwrap();
        let printed =
            succeeds(&format!("init --dir {} {HOSTS} --set resp-bind= {more}", dir.path().display()));
        assert_eq!(bundle(dir.path(), "192.0.2.201")["settings"]["resp-bind"].as_str(), bind);
        assert_eq!(["serves plaintext", " redis://"].map(|part| printed.contains(part)), [bind.is_none(); 2]);
    }
}

#[test]
fn the_sentinel_name_can_be_given_later() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, init) = (dir.path(), format!("init --dir {}", dir.path().display()));
    succeeds(&format!("{init} {HOSTS}"));
    for (name, more, bind) in [
        ("first", "", "0.0.0.0:26379"),
        ("second", " --set sentinel-bind=0.0.0.0:26400", "0.0.0.0:26400"),
        ("third", "", "0.0.0.0:26400"),
    ] {
        assert!(succeeds(&format!("{init} --sentinel-name {name}{more}")).contains("--replace --start"));
        let settings = &bundle(dir, "192.0.2.201")["settings"];
        assert_eq!(settings["sentinel-names"], name);
        assert_eq!(settings["sentinel-bind"], bind);
    }
}

#[test]
fn later_changes_keep_the_secrets_and_the_other_hosts_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, init) = (dir.path(), format!("init --dir {}", dir.path().display()));
    let printed = succeeds(&format!("{init} {HOSTS}"));
    let first = bundle(dir, "192.0.2.201");
    let ca_key = fs::read_to_string(dir.join("ca.key")).unwrap();
    assert!(!first.to_string().contains(ca_key.lines().nth(1).unwrap()));
    assert!(!printed.contains(first["password"].as_str().unwrap().trim()), "{printed}");

    succeeds(&format!("{init} --replace 192.0.2.202=192.0.2.209"));
    let (kept, new) = (bundle(dir, "192.0.2.201"), bundle(dir, "192.0.2.209"));
    assert_eq!(
        (&kept["key"], &new["secret"], &new["settings"]["node"]),
        (&first["key"], &first["secret"], &"2".into())
    );
    assert!(!dir.join("192.0.2.202.bundle").exists());
    assert!(
        succeeds(&format!("{init} --add 192.0.2.204 192.0.2.205"))
            .contains("cluster promote 192.0.2.204 192.0.2.205")
    );

    assert!(succeeds(&format!("{init} --renew")).contains("install --certificates"));
    let renewed = bundle(dir, "192.0.2.201");
    assert_ne!(renewed["key"], first["key"]);
    for kept in ["secret", "admin_token", "password", "ca_certificate"] {
        assert_eq!(renewed[kept], first[kept]);
    }
}

#[test]
fn a_cluster_without_a_password_stays_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, init) = (dir.path(), format!("init --dir {}", dir.path().display()));
    assert!(succeeds(&format!("{init} {HOSTS} --no-password")).contains("redis://192.0.2.201:6379"));
    changes_nothing(dir, &format!("{init} {HOSTS} --no-password"), 0, "Nothing was changed");
    changes_nothing(dir, &format!("{init} {HOSTS}"), 2, "with other options");
    succeeds(&format!("{init} --add 192.0.2.204 192.0.2.205"));
    assert!(bundle(dir, "192.0.2.204")["password"] == "" && !dir.join("password").exists());
}

#[test]
fn existing_certificates_are_checked_and_used() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), Authority::new("site"));
    let dir = dir.path();
    let init =
        format!("init 192.0.2.201 --dir {} --certificates {}", dir.join("site").display(), dir.display());
    ca.write(dir, "ca");
    changes_nothing(dir, &init, 2, "192.0.2.201.crt");
    ca.issue(dir, "192.0.2.201", &["b.example"], Valid::Now);
    changes_nothing(dir, &init, 2, "other nodes would reject this certificate");
    let (certificate, _) = ca.issue(dir, "192.0.2.201", &["192.0.2.201"], Valid::Now);
    succeeds(&init);
    assert_eq!(
        bundle(&dir.join("site"), "192.0.2.201")["certificate"],
        fs::read_to_string(certificate).unwrap()
    );
    changes_nothing(
        dir,
        &format!("init --renew --dir {}", dir.join("site").display()),
        2,
        "pass --ca-key or --certificates",
    );
}

#[test]
fn an_installed_node_serves_admin_commands_without_flags() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let at = |name: &str| dir.join(name).display().to_string();
    let binds = ["resp-bind", "tls-port", "peer-bind", "admin-bind"].into_iter().zip(free_ports(4));
    let binds: Vec<_> =
        binds.map(|(name, address)| (format!("--set {name}={address}"), address.ip())).collect();
    let (host, binds) = (binds[0].1, binds.into_iter().map(|(flag, _)| flag).collect::<Vec<_>>().join(" "));
    for site in ["site", "other"] {
        succeeds(&format!("init {host} --dir {} {binds} --set data-dir={}", at(site), at("data")));
    }
    let user = if rustix::process::geteuid().is_root() { "--run-as root" } else { "" };
    let install = |bundle: &str| format!("install --dir {} {user} {}", at("etc"), at(bundle));
    let (own, other) = (format!("site/{host}.bundle"), format!("other/{host}.bundle"));

    succeeds(&format!("init 192.0.2.201 --dir {}", at("remote")));
    changes_nothing(dir, &install("remote/192.0.2.201.bundle"), 3, "is for 192.0.2.201");
    changes_nothing(dir, &install("site/ca.crt"), 2, "is not a bundle");
    fs::write(at("truncated"), &fs::read(at(&own)).unwrap()[..700]).unwrap();
    changes_nothing(dir, &install("truncated"), 2, "is truncated after 700 bytes");
    changes_nothing(dir, &(install(&own) + " --certificates"), 3, "holds no installation");
    succeeds(&install(&own));
    changes_nothing(dir, &install(&own), 0, "already installed");
    changes_nothing(dir, &install(&other), 3, "pass --replace");

    let config = at("etc/quorate.toml");
    let node = Running::start(quorate(&format!("serve --config {config}")).stderr(Stdio::null()));
    let admin = |line: &str| Outcome::of(quorate(line).env("QUORATE_CONFIG", &config));
    wait_until("the node is ready", || admin("health").code == 0);
    for line in ["cluster status", &format!("backup {}", at("backup")), &format!("export {}", at("dump.rdb"))]
    {
        admin(line).success();
    }
    let with_other_token = admin(&format!("cluster status --token-file {}", at("other/admin-token")));
    assert_eq!(with_other_token.code, 3, "a flag takes precedence");
    fs::write(at("etc/password"), "an-outdated-password").unwrap();
    let printed = admin(&format!("export {}", at("dump.rdb"))).err;
    assert!(printed.contains(&format!("{} is outdated", at("etc/password"))), "{printed}");
    admin(&format!("cluster promote {host}")).success();
    assert_eq!(admin("cluster remove b.example").code, 3);
    succeeds(&format!("init --set hold-max=20s --dir {}", at("site")));
    let printed = succeeds(&(install(&own) + " --replace"));
    assert!(printed.contains("still has its old settings"), "{printed}");
    drop(node);

    changes_nothing(dir, &(install(&other) + " --replace"), 3, "a cluster with another secret");
    succeeds(&format!("init --renew --dir {}", at("site")));
    changes_nothing(dir, &install(&own), 3, "pass --certificates");
    succeeds(&(install(&own) + " --certificates"));
    assert_eq!(
        bundle(&dir.join("site"), &host.to_string())["key"],
        fs::read_to_string(at("etc/node.key")).unwrap()
    );
}

#[test]
fn a_standby_site_is_added_without_a_restart_and_can_swap_roles() {
    const STANDBY: &str = "192.0.2.204 192.0.2.205 192.0.2.206";
    let dir = tempfile::tempdir().unwrap();
    let (dir, init) = (dir.path(), format!("init --dir {}", dir.path().display()));
    let setting = |host: u8, name: &str| bundle(dir, &format!("192.0.2.{host}"))["settings"][name].clone();
    succeeds(&format!("{init} {HOSTS}"));
    changes_nothing(dir, &format!("{init} --standby {HOSTS}"), 2, "192.0.2.201 is a voter");
    let steps = succeeds(&format!("{init} --standby {STANDBY}"));
    assert!(!steps.contains("promote") && !steps.contains("--replace"), "{steps}");
    assert_eq!((setting(201, "site"), setting(204, "site")), (Value::Null, "second".into()));
    assert_eq!(setting(204, "join").as_str().unwrap().split(',').count(), 5);
    changes_nothing(dir, &format!("{init} {HOSTS} --standby {STANDBY}"), 0, "Nothing was changed");
    changes_nothing(dir, &format!("{init} --standby 192.0.2.201"), 2, "192.0.2.201 is a voter");

    let steps = succeeds(&format!("{init} --standby {HOSTS}"));
    assert!(steps.contains(&format!("quorate cluster switchover {STANDBY}")), "{steps}");
    assert!(setting(201, "peers").is_null() && setting(204, "peers").as_str().unwrap().starts_with("4="));
    succeeds(&format!("{init} --replace 192.0.2.204=192.0.2.207"));
    succeeds(&format!("{init} --add 192.0.2.208 192.0.2.209"));
    succeeds(&format!("{init} --standby 192.0.2.210"));
    assert_eq!([207, 208, 210].map(|host| setting(host, "site").is_null()), [false, false, true]);
}
