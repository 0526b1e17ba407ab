use std::io;
use std::path::{Path, PathBuf};

use quorate_commands::settings::Value;

use super::file::{self, Files};
use super::plan::{Cluster, Phase, Plan, assert_converges};
use super::*;
use crate::fake::{Fake, Recorder, bulk};

/// Paths and contents. The first is the main file.
struct Memory<'a>(&'a [(&'a str, &'a str)]);

impl Files for Memory<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let found = self.0.iter().find(|(name, _)| Path::new(name) == path);
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let paths = self.0.iter().map(|(name, _)| PathBuf::from(name));
        Ok(paths.filter(|path| path.parent() == Some(directory)).collect())
    }
}

fn read(files: &[(&str, &str)]) -> SourceConfig {
    let mut config = SourceConfig::default();
    file::read(&Memory(files), Some(Path::new(files[0].0)), None, Some((7, 0)), &mut config);
    config
}

fn conf(text: &str) -> SourceConfig {
    let config = read(&[("redis.conf", text)]);
    assert_eq!(config.problems, [""; 0]);
    assert_converges(&config);
    config
}

fn messages(events: &[Event]) -> String {
    events.iter().map(|(Event::Note(text) | Event::Warning(text))| format!("{text}\n")).collect()
}

/// Imports a `redis.conf`, and returns the plan's messages.
fn import(cluster: &mut Cluster, text: &str) -> String {
    let plan = Plan::new(&conf(text), cluster);
    cluster.apply(&plan);
    messages(&plan.events)
}

fn admits(cluster: &Cluster, name: &str, password: &str) -> bool {
    cluster.users.get(name.as_bytes()).is_some_and(|user| user.admits(password.as_bytes()))
}

#[test]
fn files_from_other_editors_are_read_or_rejected() {
    for text in [
        "\u{feff}requirepass secret\r\n",
        "\u{feff}# The site's Redis\nrequirepass secret",
        "port 1\n\u{feff}requirepass secret\n",
        "# The site's Redis\rrequirepass secret\r",
    ] {
        assert_eq!(conf(text).logins, [(None, "secret".to_owned())], "{text:?}");
    }
    let with_users = read(&[("redis.conf", "aclfile users"), ("users", "\u{feff}user app on >secret\r\n")]);
    assert!(with_users.problems.is_empty() && with_users.users[&b"app"[..]].admits(b"secret"));
    for (text, problem) in [
        ("\u{a0}requirepass secret", "redis.conf:1: the name has an invisible character"),
        ("requirepass\u{a0}secret", "redis.conf:1: the name has an invisible character"),
        ("#\0 \0a\0\n\0", "save it as UTF-8"),
    ] {
        let problems = read(&[("redis.conf", text)]).problems.join("\n");
        assert!(problems.contains(problem) && !problems.contains("secret"), "{text:?}: {problems}");
    }
}

#[test]
fn includes_and_the_acl_file_are_followed() {
    let config = read(&[
        (
            "/etc/redis.conf",
            "timeout 1\ninclude conf.d/*.conf\ndir /data\naclfile users.acl\nrequirepass \"a \\x62\"\n",
        ),
        ("/etc/conf.d/2.conf", "TIMEOUT 3\r\nclient-output-buffer-limit pubsub 4 5 6\n"),
        (
            "/etc/conf.d/1.conf",
            "timeout 2\nhash-max-ziplist-entries 7\nclient-output-buffer-limit normal 1 2 3",
        ),
        ("/etc/conf.d/3.conf.old", "timeout 4"),
        ("/data/users.acl", "user app on >\"q ~app:* alldbs +@all -cluster|reset (alldbs ~r +get)\n"),
    ]);
    assert_eq!(config.problems, [""; 0]);
    let mut cluster = Cluster::default();
    let plan = Plan::new(&config, &cluster);
    assert_eq!(
        plan.changes().to_string(),
        "users: app, default; settings: client-output-buffer-limit \"normal 1 2 3 slave 268435456 67108864 60 pubsub \
         4 5 6\", hash-max-listpack-entries \"7\", timeout \"3\""
    );
    cluster.apply(&plan);
    assert!(
        admits(&cluster, "default", "a b") && admits(&cluster, "app", "\"q") && !admits(&cluster, "app", "q")
    );
}

#[test]
fn every_problem_is_named_and_no_secret() {
    let text = "hunter2\nmaxmemory hunter2\nrequirepass hunter2 x\nuser a on hunter2 +gett\nuser b\nuser b\n\
                masterauth \"hunter2\ninclude missing\ninclude redis.conf\naclfile gone\nrename-command CONFIG hunter2\n\
                masterauth hunter2";
    let config = read(&[("redis.conf", text)]);
    let mut lines: Vec<usize> = config
        .problems
        .iter()
        .map(|problem| problem.split(':').nth(1).expect("a line").parse().expect("a number"))
        .collect();
    lines.sort_unstable();
    assert_eq!(lines, [1, 2, 3, 4, 6, 7, 8, 9, 10], "{:?}", config.problems);
    let all = config.problems.join("\n") + &messages(&config.events);
    assert!(
        !all.contains("hunter2") && all.contains("rule 2: Syntax error; invalid rule 3: Unknown"),
        "{all}"
    );
    assert!(all.contains("Quorate: masterauth"), "{all}");
}

#[test]
fn the_sources_own_settings_stay_behind() {
    let config = conf(
        "port 1\nbind a\nprotected-mode no\nappendonly yes\nmin-replicas-to-write 2\nrepl-backlog-size 9\ntimeout 0",
    );
    assert!(config.settings.is_empty());
    let expected = "appendonly, bind, min-replicas-to-write, port, protected-mode, repl-backlog-size\n";
    assert!(messages(&config.events).ends_with(expected));
}

#[test]
fn settings_that_could_harm_the_import_come_last() {
    let text = "databases 1000\nproto-max-bulk-len 1gb\nclient-query-buffer-limit 1mb\nset-max-intset-entries 9\n\
                maxmemory 1gb\nmaxmemory-policy allkeys-lru\nnotify-keyspace-events KEA\ntimeout 1\nmaxclients 50";
    let plan = Plan::new(&conf(text), &Cluster::default());
    let names = |wanted| {
        let settings = plan.settings.iter().filter(move |(phase, ..)| *phase == wanted);
        settings.map(|(_, setting, _)| setting.name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(Phase::Early), "databases proto-max-bulk-len set-max-intset-entries");
    assert_eq!(
        names(Phase::Late),
        "client-query-buffer-limit maxmemory maxmemory-policy notify-keyspace-events timeout"
    );
    assert_eq!(plan.early_changes()[0], ("databases".into(), "256".into()));
}

#[test]
fn the_limit_of_tracked_keys_is_copied() {
    let mut cluster = Cluster::default();
    import(&mut cluster, "tracking-table-max-keys 7");
    assert_eq!(cluster.settings["tracking-table-max-keys"], Value::Number(7));
}

#[test]
fn maxmemory_neither_evicts_imported_keys_nor_replaces_the_clusters_limit() {
    let mut full = Cluster { used_memory_bytes: 2000, ..Cluster::default() };
    assert!(import(&mut full, "maxmemory 1999").contains("needs more memory") && full.settings.is_empty());
    assert_eq!(import(&mut full, "maxmemory 3000"), "");
    assert!(import(&mut full, "maxmemory 4000").contains("its own limit"));
    assert_eq!(full.settings["maxmemory"], Value::Number(3000));
    let mut declared = Cluster { declared: vec!["timeout".into()], ..Cluster::default() };
    assert!(
        import(&mut declared, "timeout 5").contains("cluster-settings-file") && declared.settings.is_empty()
    );
}

#[test]
fn a_protected_cluster_is_never_opened() {
    for text in ["", "requirepass \"\"", "requirepass a\nuser default on nopass ~* +@all", "user default off"]
    {
        let mut cluster = Cluster::protected("own");
        assert!(import(&mut cluster, text).contains("the cluster keeps it"), "{text}");
        assert!(admits(&cluster, "default", "own") && !admits(&cluster, "default", "a"), "{text}");
    }
    let mut cluster = Cluster::protected("own");
    assert!(import(&mut cluster, "user guest on nopass ~* +@all").contains("it is disabled"));
    assert!(cluster.users.contains_key(&b"guest"[..]) && !admits(&cluster, "guest", ""));
    let mut open = Cluster::default();
    assert_eq!(import(&mut open, "user guest on nopass ~* +@all"), "");
    assert!(admits(&open, "guest", ""));
}

#[test]
fn the_imports_password_stays_valid() {
    let mut cluster = Cluster::protected("own");
    import(&mut cluster, "requirepass first");
    import(&mut cluster, "requirepass second");
    assert_eq!(
        ["own", "first", "second"].map(|password| admits(&cluster, "default", password)),
        [true, false, true]
    );
    assert!(import(&mut cluster, "user default on >app ~* +@read").contains(ADMIN_USER));
    assert!(admits(&cluster, "default", "app") && !admits(&cluster, "default", "own"));
    assert!(admits(&cluster, ADMIN_USER, "own") && cluster.users[ADMIN_USER.as_bytes()].is_unrestricted());
}

#[test]
fn no_password_gains_permissions() {
    let mut shared = Cluster::protected("app");
    assert!(import(&mut shared, "user default on >app ~* +@read").contains("as another user"));
    let mut open = Cluster { password: Some("unchecked".into()), ..Cluster::default() };
    import(&mut open, "requirepass a");
    assert!(shared.users.len() == 1 && !admits(&open, "default", "unchecked"));
}

#[test]
fn the_default_for_channels_follows_the_sources_version() {
    for (version, text, expected) in [
        (Some((6, 2)), "", (true, false)),
        (Some((6, 2)), "acl-pubsub-default resetchannels", (false, false)),
        (Some((7, 0)), "", (false, false)),
        (None, "", (false, true)),
        (None, "acl-pubsub-default allchannels", (true, false)),
    ] {
        let (mut config, text) = (SourceConfig::default(), format!("user app on >a ~* +@all\n{text}"));
        file::read(&Memory(&[("a", &text)]), Some(Path::new("a")), None, version, &mut config);
        let found =
            (config.users[&b"app"[..]].is_unrestricted(), messages(&config.events).contains("Pub/Sub"));
        assert_eq!(found, expected, "{version:?} {text}");
    }
}

#[test]
fn a_managed_server_yields_its_password_or_an_error() {
    let server = Fake::start(|request| match request {
        "INFO server" => bulk("redis_version:7.1.0\r\n"),
        "PING" | "AUTH token" => "+OK\r\n".into(),
        _ if request.starts_with("COMMAND INFO ") => command_rows(request, &["config", "acl", "hgetex"]),
        _ => "-ERR unknown command\r\n".into(),
    });
    let read =
        |address| SourceConfig::read(ConfigSources { server: Some(address), ..ConfigSources::default() });
    let with_password = Address { password: Some("token".into()), ..server.address.clone() };
    let config = read(&with_password).expect("the password");
    assert!(config.users[&b"default"[..]].admits(b"token"));
    let said = messages(&config.events);
    assert!(
        said.contains("rejects CONFIG GET") && said.contains("rejects ACL LIST") && !said.contains("token")
    );
    assert!(matches!(read(&server.address), Err(Error::Incompatible(_))));
    let mut notes = Recorder(Vec::new());
    note_left_behind(&with_password, &mut notes).expect("a note");
    assert_eq!(notes.0, ["not imported without --with-config: the password; the restriction of ACL, CONFIG"]);
}

/// The reply to `COMMAND INFO` of a server that lacks some commands.
fn command_rows(request: &str, absent: &[&str]) -> String {
    let row = |name| if absent.contains(&name) { "$-1\r\n" } else { "*1\r\n+row\r\n" };
    let rows: Vec<_> = request.split(' ').skip(2).map(row).collect();
    format!("*{}\r\n{}", rows.len(), rows.concat())
}

fn may_run(user: &quorate_commands::User, request: &str) -> bool {
    let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
    let args = quorate_commands::Args::new(&args);
    user.check(quorate_commands::resolve(args).expect("a command"), args).is_ok()
}

#[test]
fn a_command_that_a_running_source_has_disabled_stays_denied() {
    let read = |shows_commands: bool| {
        let server = Fake::start(move |request| match request {
            "INFO server" => bulk("redis_version:7.0.0\r\n"),
            "PING" => "+OK\r\n".into(),
            "ACL LIST" => format!("*1\r\n{}", bulk("user app on nopass ~a +@all (~b +@all)")),
            _ if request.starts_with("COMMAND INFO ") && shows_commands => {
                command_rows(request, &["del", "hgetex", "quit"])
            }
            _ => "-ERR unknown command\r\n".into(),
        });
        SourceConfig::read(ConfigSources { server: Some(&server.address), ..ConfigSources::default() })
    };
    let config = read(true).expect("the users");
    let app = &config.users[&b"app"[..]];
    assert!(!may_run(app, "DEL a") && !may_run(app, "DEL b"));
    assert!(may_run(app, "GET b") && may_run(app, "HGETEX a FIELDS 1 f"), "it is newer than the source");
    assert!(messages(&config.events).contains("renamed DEL, so"));
    assert!(matches!(read(false), Err(Error::Incompatible(why)) if why.contains("COMMAND INFO")));
}

#[test]
fn a_command_that_a_file_renames_is_denied_to_the_user_that_takes_over_its_clients() {
    let mut config = read(&[("redis.conf", "rename-command FLUSHALL hunter2\nrename-command json.del \"\"")]);
    config.deny_disabled_commands();
    assert!(!messages(&config.events).contains("hunter2"));
    for mut cluster in [Cluster::default(), Cluster::protected("own")] {
        cluster.apply(&Plan::new(&config, &cluster));
        let default = &cluster.users[&b"default"[..]];
        assert!(!may_run(default, "FLUSHALL") && may_run(default, "FLUSHDB"));
        assert!(Plan::new(&config, &cluster).commands().is_empty());
    }
}
