//! Later changes with `quorate init` and `quorate install`, on files alone. `tests/docs/procedures` runs them on hosts.

#[path = "setup_changes/typos.rs"]
mod typos;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_testkit::process::free_ports;
use quorate_testkit::{Outcome, Running, wait_until};
use serde_json::Value;

use crate::setup::{bundle, changes_nothing, succeeds};
use crate::{quorate, run_quorate};

const TOKEN: &str = "a-token-that-was-set-by-hand\n";

/// An operator's directory `site` for three hosts, and the directory `etc` of the first host.
struct Site {
    root: tempfile::TempDir,
    host: String,
}

impl Site {
    fn installed() -> Site {
        let ports = free_ports(4);
        let site = Site { root: tempfile::tempdir().unwrap(), host: ports[0].ip().to_string() };
        let binds = ["resp-bind", "tls-port", "peer-bind", "admin-bind"].into_iter().zip(ports);
        let binds: String = binds.map(|(name, address)| format!(" --set {name}={address}")).collect();
        let data = site.path("data");
        site.init(&format!("{} 127.0.0.202 127.0.0.203{binds} --set data-dir={}", site.host, data.display()));
        site.install("");
        site
    }

    fn of_one_host(more: &str) -> Site {
        let site = Site::installed();
        site.init(&format!("--remove 127.0.0.202 127.0.0.203 --set segment-bytes=1mb {more}"));
        site.install("--replace");
        site
    }

    /// Returns a command for the first host's node.
    fn command(&self, line: &str) -> Command {
        let mut command = quorate(line);
        command.env("QUORATE_CONFIG", self.path("etc/quorate.toml"));
        command
    }

    fn serve(&self) -> Running {
        let node = Running::start(self.command("serve").stderr(Stdio::null()));
        wait_until("the node is ready", || Outcome::of(&mut self.command("health")).code == 0);
        node
    }

    /// Removes all that version 0.4.0 does not write.
    fn into_0_4_0(self) -> Site {
        fs::remove_file(self.path("etc/installed.json")).unwrap();
        self.forget_history();
        self
    }

    fn forget_history(&self) {
        for host in [&self.host, "127.0.0.202", "127.0.0.203"] {
            let mut old = self.bundle(host);
            old.as_object_mut().unwrap().remove("history").unwrap();
            self.write(&format!("site/{host}.bundle"), &old.to_string());
        }
    }

    fn delete_bundles(&self) {
        for host in [&self.host, "127.0.0.202", "127.0.0.203"] {
            fs::remove_file(self.path(&format!("site/{host}.bundle"))).unwrap();
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn configure(&self, lines: &str) {
        self.write("etc/quorate.toml", &(self.read("etc/quorate.toml") + lines));
    }

    fn bundle(&self, host: &str) -> Value {
        bundle(&self.path("site"), host)
    }

    fn init_line(&self, more: &str) -> String {
        format!("init --dir {} {more}", self.path("site").display())
    }

    fn init(&self, more: &str) -> String {
        succeeds(&self.init_line(more))
    }

    fn install_line(&self, bundle: &Path, more: &str) -> String {
        let user = if rustix::process::geteuid().is_root() { "--run-as root" } else { "" };
        format!("install --dir {} {user} {} {more}", self.path("etc").display(), bundle.display())
    }

    fn own_bundle(&self) -> PathBuf {
        self.path(&format!("site/{}.bundle", self.host))
    }

    fn install(&self, more: &str) -> String {
        succeeds(&self.install_line(&self.own_bundle(), more))
    }

    #[track_caller]
    fn rejects_install(&self, more: &str, message: &str) {
        changes_nothing(self.root.path(), &self.install_line(&self.own_bundle(), more), 3, message);
    }

    #[track_caller]
    fn rejects_init(&self, more: &str, message: &str) {
        changes_nothing(self.root.path(), &self.init_line(more), 2, message);
    }

    fn update_directory(&self) -> String {
        self.write(
            "printed",
            &succeeds(&format!("install --print-bundle --dir {}", self.path("etc").display())),
        );
        self.init(&format!("--from {}", self.path("printed").display()))
    }
}

fn of_both_versions() -> [Site; 2] {
    [Site::installed(), Site::installed().into_0_4_0()]
}

#[test]
fn a_bundle_keeps_what_only_the_host_has_changed() {
    for site in of_both_versions() {
        site.write("etc/admin-token", TOKEN);
        site.write("etc/secret", TOKEN);
        site.configure("# Slow disks.\nelection = \"2s\"\n");
        site.init("--set read-mode=lease --set tls-auth-clients= --renew");
        let printed = site.install("--replace");
        assert!(printed.contains("own values of: admin-token, election, secret."), "{printed}");
        let config = site.read("etc/quorate.toml");
        assert!(config.contains("# Slow disks.\nelection = \"2s\"\nread-mode = \"lease\"\n"), "{config}");
        assert!(!config.contains("tls-auth-clients"), "{config}");
        assert_eq!([site.read("etc/admin-token"), site.read("etc/secret")], [TOKEN; 2]);
        assert_eq!(site.bundle(&site.host)["key"], site.read("etc/node.key"));
        changes_nothing(site.root.path(), &site.install_line(&site.own_bundle(), ""), 0, "already installed");
    }
}

#[test]
fn a_change_on_both_sides_stops_the_installation() {
    for site in of_both_versions() {
        site.configure("election = \"2s\"\n");
        site.write("etc/admin-token", TOKEN);
        site.init("--set election=3s --rotate admin-token");
        site.rejects_install("--replace", "admin-token, election (host: 2s, bundle: 3s)");
        site.update_directory();
        site.init("--rotate admin-token");
        site.install("--replace --overwrite election");
        assert!(site.read("etc/quorate.toml").contains("election = \"3s\""));
        assert!(site.read("etc/admin-token").starts_with(TOKEN));
        assert_eq!(site.read("etc/admin-token").lines().count(), 2);
    }
}

#[test]
fn without_any_history_each_difference_needs_overwrite() {
    let site = Site::installed();
    site.init("--set hold-max=20s");
    let site = site.into_0_4_0();
    site.configure("hold-max = \"15s\"\nelection = \"2s\"\n");
    site.write("etc/admin-token", TOKEN);
    site.rejects_install(
        "--replace",
        "on this host: admin-token, election (host: 2s, bundle: unset), hold-max (host: 15s, bundle: 20s).",
    );
    site.install("--replace --overwrite admin-token --overwrite election --overwrite hold-max");
    assert!(site.read("etc/quorate.toml").ends_with("hold-max = \"20s\"\n"));
    assert_eq!(site.read("etc/admin-token"), site.read("site/admin-token"));
}

#[test]
fn a_bundle_repairs_a_corrupt_key_and_empty_files() {
    for site in of_both_versions() {
        let other_key = site.read("site/ca.key");
        for (name, text) in [("etc/node.key", &other_key[..]), ("etc/node.key", ""), ("etc/secret", "\n")] {
            let intact = site.read(name);
            site.write(name, text);
            site.install("--replace");
            assert_eq!(site.read(name), intact);
        }
    }
}

#[test]
fn a_certificate_that_no_bundle_has_had_is_replaced_only_on_request() {
    let site = Site::installed();
    site.init("--renew");
    let site = site.into_0_4_0();
    site.init("");
    let first = site.read("etc/node.crt");
    let printed = site.install("--certificates");
    assert!(printed.contains("--overwrite") && !printed.contains("already installed"), "{printed}");
    assert_eq!(site.read("etc/node.crt"), first);
    site.install("--certificates --overwrite node.crt");
    assert_eq!(site.bundle(&site.host)["certificate"], site.read("etc/node.crt"));
}

#[test]
fn a_directory_takes_no_credentials_from_another_cluster_on_the_same_hosts() {
    for site in of_both_versions() {
        site.update_directory();
        fs::remove_dir_all(site.path("site")).unwrap();
        site.init(&format!("{} 127.0.0.202 127.0.0.203", site.host));
        site.rejects_init(&format!("--from {}", site.path("printed").display()), "shares no credential");
    }
}

#[test]
fn adding_a_former_member_prints_a_warning() {
    let site = Site::installed();
    assert!(!site.init("--add 127.0.0.204").contains("was a member"));
    site.init("--remove 127.0.0.204");
    assert!(site.init("--add 127.0.0.204").contains("127.0.0.204 was a member before"));
}

#[test]
fn a_spare_port_does_not_count_as_a_local_change() {
    let site = Site::installed();
    let config = site.read("etc/quorate.toml");
    site.install(&format!("--replace --spare-port {}", free_ports(1)[0].port()));
    assert!(!site.read("etc/quorate.toml").contains("tls-port"));
    site.install("--replace");
    assert_eq!(site.read("etc/quorate.toml").parse::<toml::Table>(), config.parse());
}

#[test]
fn rotated_credentials_do_not_return_with_an_old_bundle() {
    for site in of_both_versions() {
        let names = ["secret", "admin-token", "ca.crt"];
        let first = names.map(|name| site.read(&format!("etc/{name}")));
        fs::copy(site.own_bundle(), site.path("old.bundle")).unwrap();
        site.rejects_init("--retire secret", "no rotation of secret has begun");
        let rotate = site.init_line("--rotate secret admin-token ca");
        succeeds(&rotate);
        changes_nothing(site.root.path(), &rotate, 0, "--retire secret");
        site.rejects_init("--retire ca", "no certificate from the new CA");
        for step in ["--renew", "--retire secret admin-token ca"] {
            site.install("--replace");
            assert!(
                names.iter().zip(&first).all(|(name, old)| site.read(&format!("etc/{name}")).contains(old))
            );
            site.init(step);
        }
        site.install("--replace");
        assert!(names.iter().zip(&first).all(|(name, old)| !site.read(&format!("etc/{name}")).contains(old)));
        let old = site.install_line(&site.path("old.bundle"), "--replace");
        changes_nothing(site.root.path(), &old, 3, "would bring back a retired");
    }
}

#[test]
fn a_lost_directory_is_rebuilt_from_a_host() {
    for site in of_both_versions() {
        site.init("--name lb.example --renew");
        site.install("--certificates");
        let before = site.bundle("127.0.0.203");
        site.configure("leader-priority = 2\n");
        site.write("etc/admin-token", TOKEN);
        fs::remove_dir_all(site.path("site")).unwrap();
        assert!(site.update_directory().contains("also be valid for lb.example."));
        let after = site.bundle("127.0.0.203");
        assert_eq!((&after["settings"], &after["secret"]), (&before["settings"], &before["secret"]));
        assert_eq!((&after["admin_token"], &after["certificate"]), (&TOKEN.into(), &"".into()));
        site.rejects_init("--renew", "--rotate ca");
        for step in ["--rotate ca", "--renew", "--retire ca"] {
            site.init(step);
            site.install("--certificates");
        }
        assert_ne!(before["ca_certificate"], site.read("etc/ca.crt"));
    }
}

#[test]
fn hosts_keep_their_numbers_and_no_number_is_added_twice() {
    let site = Site::installed();
    let settings = |last: u8| site.bundle(&format!("127.0.0.{last}"))["settings"].clone();
    let voters = || {
        let peers = site.bundle(&site.host)["settings"]["peers"].as_str().unwrap().to_owned();
        let short = |peer: &str| peer.rsplit_once(':').unwrap().0.replace("127.0.0.", "");
        peers.split(',').skip(1).map(short).collect::<Vec<_>>().join(" ")
    };
    assert!(!site.init("--add 127.0.0.204").contains("promote"));
    assert!(voters() == "2=202 3=203" && settings(204)["join"].is_string() && settings(204)["node"] == "4");
    assert!(
        site.init("--replace 127.0.0.202=127.0.0.204").contains("cluster replace 127.0.0.202 127.0.0.204")
    );
    assert!(voters() == "3=203 4=204" && settings(204)["join"].is_null());
    assert!(site.init("--add 127.0.0.205 127.0.0.206").contains("promote 127.0.0.205 127.0.0.206"));
    assert!(site.init("--remove 127.0.0.203 127.0.0.206").contains("cluster remove 127.0.0.203 127.0.0.206"));
    site.init("--rename 127.0.0.205=127.0.0.207");
    site.init("--add 127.0.0.208");
    site.init("--add 127.0.0.208 127.0.0.202");
    assert_eq!(voters(), "4=204 5=207 7=208 8=202");
    for (old, new, has_returned) in [(204, 209, Value::Null), (209, 204, true.into())] {
        site.init(&format!("--replace 127.0.0.{old}=127.0.0.{new}"));
        assert_eq!(site.bundle(&format!("127.0.0.{new}"))["has_returned"], has_returned);
    }
}

#[test]
fn changes_are_installed_after_the_bundles_were_deleted() {
    for site in of_both_versions() {
        site.configure("election = \"2s\"\n");
        site.delete_bundles();
        site.init("--set admin-tls=no --set hold-max=20s --set tls-auth-clients= --rotate secret");
        site.install("--replace");
        let config = site.read("etc/quorate.toml");
        for line in ["admin-tls = \"no\"", "hold-max = \"20s\"", "election = \"2s\""] {
            assert!(config.contains(line), "{config}");
        }
        assert!(!config.contains("tls-auth-clients"), "{config}");
        assert_eq!(site.read("etc/secret"), site.read("site/secret"));
    }
}

#[test]
fn a_setting_whose_earlier_value_is_unknown_is_not_ignored() {
    let site = Site::installed().into_0_4_0();
    for _ in 0..2 {
        site.delete_bundles();
        site.init("--set admin-tls=no");
    }
    site.rejects_install("--replace", "admin-tls (host: yes, bundle: no)");
}

#[test]
fn an_edited_host_of_0_4_0_reports_its_own_values() {
    let site = Site::installed().into_0_4_0();
    site.configure("election = \"2s\"\n");
    site.init("--set hold-max=20s");
    site.rejects_install("", "pass --replace");
    site.init("--set hold-max=");
    assert!(site.install("").contains("own values of: election."));
}

#[test]
fn an_installation_that_fails_the_host_check_changes_nothing() {
    let (site, taken) = (Site::installed(), TcpListener::bind("127.0.0.1:0").unwrap());
    let fails = || {
        changes_nothing(
            site.root.path(),
            &site.install_line(&site.own_bundle(), "--replace"),
            1,
            "cannot start",
        );
        assert!(!site.path("new").exists());
    };
    site.init(&format!("--renew --set data-dir={}", site.path("new/data").display()));
    for (name, value) in [
        ("probe-bind", taken.local_addr().unwrap().to_string()),
        ("users-file", site.path("missing").display().to_string()),
        ("unixsocket", site.path("missing/socket").display().to_string()),
    ] {
        site.init(&format!("--set {name}={value}"));
        fails();
        fs::rename(site.path("etc"), site.path("kept")).unwrap();
        fails();
        assert!(!site.path("etc").exists());
        fs::rename(site.path("kept"), site.path("etc")).unwrap();
        site.init(&format!("--set {name}="));
    }
    // The node has never run, so it has no data to move. systemd creates the directory of this socket.
    site.init("--set unixsocket=/run/quorate-never-created/socket");
    site.install("--replace");
    assert!(site.path("new/data").is_dir());
}

#[test]
fn a_finding_that_the_host_already_has_does_not_hold_back_a_change() {
    let (site, taken) = (Site::installed(), TcpListener::bind("127.0.0.1:0").unwrap());
    let install = site.install_line(&site.own_bundle(), "--replace");
    site.configure(&format!("users-file = \"{}\"\n", site.path("only-in-the-service").display()));
    site.init("--renew --set read-mode=lease");
    run_quorate(&install).expect(1, "the files are installed");
    assert!(site.read("etc/quorate.toml").contains("read-mode = \"lease\""));

    site.init(&format!("--set probe-bind={}", taken.local_addr().unwrap()));
    changes_nothing(site.root.path(), &install, 1, "nothing was changed");
}

#[test]
fn a_new_data_dir_needs_the_data() {
    let site = Site::of_one_host("");
    let move_to = |name: &str| site.init(&format!("--set data-dir={}", site.path(name).display()));
    let node = site.serve();
    assert!(move_to("fast").contains("move its data"));
    run_quorate(&site.install_line(&site.own_bundle(), "--replace"))
        .expect(3, "still runs on the old directory");
    drop(node);

    let config = site.read("etc/quorate.toml");
    for text in ["", &config.replace("/data\"", "/fast\""), &config] {
        site.write("etc/quorate.toml", text);
        site.rejects_install("--replace", "does not hold this node's data");
    }
    fs::rename(site.path("data"), site.path("elsewhere")).unwrap();
    site.rejects_install("--replace", "neither holds this node's data");
    fs::rename(site.path("elsewhere"), site.path("fast")).unwrap();
    site.install("--replace");

    // A lost disk is replaced by an empty one.
    move_to("spare");
    fs::remove_dir_all(site.path("fast")).unwrap();
    site.install("--replace --overwrite data-dir");
}

#[test]
fn data_below_the_new_data_dir_is_not_left_behind() {
    let site = Site::of_one_host("");
    drop(site.serve());
    fs::create_dir(site.path("fast")).unwrap();
    fs::rename(site.path("data"), site.path("fast/data")).unwrap();
    let config = site.read("etc/quorate.toml");
    site.write("etc/quorate.toml", &config.replace("/data\"", "/fast\""));
    site.rejects_install("--replace", &format!("from {} to", site.path("fast/data").display()));
    site.write("etc/quorate.toml", &config.replace("/data\"", "/fast/data\""));
    site.install("--replace");
}

#[test]
fn a_stopped_node_leaves_its_data_behind_on_purpose() {
    let site = Site::of_one_host("");
    let shown = |name: &str| site.path(name).display().to_string();
    let (node, backup) = (site.serve(), shown("backup"));
    assert_eq!(Outcome::of(&mut site.command(&format!("backup {backup}"))).code, 0);
    let unchanged = site.install("--replace");
    assert!(unchanged.contains("needs no restart") && !unchanged.contains("To start"), "{unchanged}");
    drop(node);
    let joiner =
        succeeds(&format!("restore {backup} --stage --join 127.0.0.202:1 --data-dir {}", shown("joiner")));
    assert!(joiner.contains("they form an empty cluster"), "{joiner}");
    succeeds(&format!("restore {backup} --stage --data-dir {}", shown("staged")));
    for (dir, source, flags) in
        [("restored", backup.as_str(), ""), ("staged", "", ""), ("empty", "", "--overwrite data-dir")]
    {
        site.init(&format!("--set data-dir={} --set restore-from={source}", shown(dir)));
        site.install(&format!("--replace {flags}"));
        site.init(&format!("--set data-dir={}", shown("data")));
        site.install("--replace");
    }
    // The host's own directory was emptied, and the bundle's holds a stale copy.
    site.write("etc/quorate.toml", &site.read("etc/quorate.toml").replace("/data\"", "/empty\""));
    site.rejects_install("", "rename the old directory");
    std::fs::rename(site.path("data"), site.path("stale")).unwrap();
    assert!(site.install("").contains("For data-dir, move the data first"));
}

#[test]
fn an_old_restore_from_does_not_excuse_a_forgotten_move() {
    let site = Site::of_one_host("");
    let (node, backup) = (site.serve(), site.path("backup").display().to_string());
    assert_eq!(Outcome::of(&mut site.command(&format!("backup {backup}"))).code, 0);
    drop(node);
    site.init(&format!("--set restore-from={backup}"));
    site.install("--replace");
    site.init(&format!("--set data-dir={}", site.path("empty").display()));
    site.rejects_install("--replace", "does not hold this node's data");
    site.init("--set restore-to=latest");
    site.install("--replace");
}

#[test]
fn a_restore_from_of_the_host_counts_if_it_is_new_or_the_data_is_lost() {
    let site = Site::of_one_host("");
    let move_to = |name: &str| site.init(&format!("--set data-dir={}", site.path(name).display()));
    let (node, backup) = (site.serve(), site.path("backup").display().to_string());
    assert_eq!(Outcome::of(&mut site.command(&format!("backup {backup}"))).code, 0);
    drop(node);
    site.write("etc/quorate.toml", &format!("{}restore-from = {backup:?}\n", site.read("etc/quorate.toml")));
    move_to("restored");
    site.install("--replace");
    drop(site.serve());
    move_to("empty");
    site.rejects_install("--replace", "does not hold this node's data");
    std::fs::remove_dir_all(site.path("restored")).unwrap();
    site.install("--replace");
}

#[test]
fn a_new_data_dir_needs_a_current_copy() {
    for engine in ["", "--set log-engine=sled"] {
        let site = Site::of_one_host(engine);
        let move_to = |name: &str| site.init(&format!("--set data-dir={}", site.path(name).display()));
        let address = site.bundle(&site.host)["settings"]["resp-bind"].as_str().unwrap().to_owned();
        let url = format!("redis://:{}@{address}", site.read("site/password").trim());
        for copy in ["outdated", "current"] {
            let node = site.serve();
            let mut client = redis::Client::open(url.as_str()).unwrap();
            redis::cmd("SET").arg(copy).arg(1).exec(&mut client).unwrap();
            drop(node);
            let copied = Command::new("cp").arg("-a").args([site.path("data"), site.path(copy)]).status();
            assert!(copied.unwrap().success());
        }
        move_to("current");
        site.install("--replace");
        move_to("outdated");
        site.rejects_install("--replace", "holds an outdated copy");
        site.install("--replace --overwrite data-dir");
        move_to("data");
        site.install("--replace");
    }
}
