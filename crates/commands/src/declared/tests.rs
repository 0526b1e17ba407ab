use quorate_fuzzing::Parser;
use quorate_keyspace::Seed;
use quorate_resp::Value;

use super::*;
use crate::fuzzing::{Machine, declared_file};
use crate::settings::SettingId;

fn machine() -> Machine {
    Machine::new(State::new(Seed([0; 16])))
}

fn parse(kind: FileKind, text: &str) -> Declaration {
    Declaration::parse(kind, text.as_bytes()).unwrap_or_else(|error| panic!("{text:?}: {error}"))
}

/// Runs the file's plan, and returns the number of its commands.
fn apply(machine: &mut Machine, kind: FileKind, text: &str, has_password_file: bool) -> usize {
    let file = parse(kind, text);
    let plan = |machine: &Machine| file.plan(&Configuration::of(&machine.state), has_password_file);
    let commands = plan(machine);
    for command in &commands {
        let reply = machine.run(command);
        assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
    }
    assert!(plan(machine).is_empty(), "one plan is enough for {text:?}");
    commands.len()
}

fn admits(machine: &Machine, name: &str, password: &str) -> bool {
    machine.state.users.authenticate(name.as_bytes(), password.as_bytes()).is_some()
}

#[test]
fn the_password_file_lists_all_accepted_passwords() {
    let mut machine = machine();
    for (text, expected) in [
        ("old", [true, false, false]),
        ("# rotation\r\nold\r\n\r\nnew one\r\nold\r\n", [true, true, false]),
        ("new one\n#old\n", [false, true, false]),
        ("#generated\n", [false, false, true]),
    ] {
        apply(&mut machine, FileKind::DefaultPassword, text, true);
        let admitted = ["old", "new one", "#generated"].map(|password| admits(&machine, "default", password));
        assert_eq!(admitted, expected, "{text:?}");
    }
    machine.run(&["ACL", "SETUSER", "default", "nopass"]);
    assert_eq!(apply(&mut machine, FileKind::DefaultPassword, "#generated", true), 1);
    assert!(!admits(&machine, "default", "anything"));
}

#[test]
fn the_users_file_is_the_complete_list_but_never_resets_default() {
    let mut machine = machine();
    machine.run(&["CONFIG", "SET", "requirepass", "kept", "acl-pubsub-default", "allchannels"]);
    machine.run(&["ACL", "SETUSER", "manual", "on", ">m"]);
    let both = "user app on >a ~app:* +@all (~other:* +get)\n  # a comment\nuser ro on >r ~* +@read\n";
    assert_eq!(apply(&mut machine, FileKind::Users, both, false), 3);
    assert!(admits(&machine, "app", "a") && admits(&machine, "ro", "r") && !admits(&machine, "manual", "m"));
    let born = |machine: &Machine| machine.state.users.get(b"app").map(|user| user.born());
    let before = born(&machine);
    assert_eq!(apply(&mut machine, FileKind::Users, "user app on >b ~app:* +@all", false), 2);
    assert!(admits(&machine, "app", "b") && !admits(&machine, "app", "a") && !admits(&machine, "ro", "r"));
    assert_eq!(born(&machine), before, "a changed user keeps its connections");
    assert_eq!(apply(&mut machine, FileKind::Users, "", false), 1);
    assert!(admits(&machine, "default", "kept") && !admits(&machine, "default", "other"));
}

#[test]
fn the_password_file_outranks_the_passwords_of_default_in_the_users_file() {
    let (mut machine, users) = (machine(), "user default on >ignored ~app:* +@all -flushall");
    apply(&mut machine, FileKind::DefaultPassword, "secret", true);
    assert_eq!(apply(&mut machine, FileKind::Users, users, true), 1);
    assert_eq!(apply(&mut machine, FileKind::DefaultPassword, "secret", true), 0);
    assert!(!machine.state.users.default_user().is_unrestricted());
    assert_eq!(apply(&mut machine, FileKind::Users, users, false), 1);
    assert!(admits(&machine, "default", "ignored") && !admits(&machine, "default", "secret"));
}

#[test]
fn only_files_that_close_the_default_user_require_a_login() {
    let users =
        ["", "user app on >a", "user default on nopass +@all", "user default off", "user default on >a"];
    assert_eq!(
        users.map(|text| parse(FileKind::Users, text).requires_login()),
        [false, false, false, true, true]
    );
}

#[test]
fn a_removed_setting_is_reset_and_an_unlisted_one_is_left_alone() {
    let mut machine = machine();
    machine.run(&["CONFIG", "SET", "timeout", "7"]);
    let text = "maxmemory 2gb\nMaxMemory-Policy \"allkeys-lru\"\nsave 900 1\nsave 300 10\n\
                client-output-buffer-limit normal 1 2 3\nclient-output-buffer-limit pubsub 4 5 6\n";
    assert_eq!(apply(&mut machine, FileKind::Settings, text, false), 1);
    let get = |machine: &Machine, name: &str| {
        machine.state.settings.get(&Settings::default(), &[name.as_bytes()]).remove(0).1
    };
    assert_eq!(machine.state.settings.maxmemory(), 2 << 30);
    assert_eq!(get(&machine, "save"), "900 1 300 10");
    let limits = get(&machine, "client-output-buffer-limit");
    assert!(limits.starts_with("normal 1 2 3 ") && limits.ends_with(" pubsub 4 5 6"), "{limits}");
    apply(&mut machine, FileKind::Settings, "maxmemory-policy allkeys-lru", false);
    assert_eq!((machine.state.settings.maxmemory(), get(&machine, "timeout").as_str()), (0, "7"));
    assert_eq!(machine.state.settings.text(SettingId::of("declared-settings")), "maxmemory-policy");
    machine.run(&["CONFIG", "SET", "maxmemory", "1gb"]);
    assert_eq!(apply(&mut machine, FileKind::Settings, "maxmemory-policy allkeys-lru", false), 0);
}

#[test]
fn the_fingerprint_ignores_layout() {
    let fingerprint = |text| parse(FileKind::Settings, text).fingerprint().to_owned();
    assert_eq!(
        fingerprint("timeout 5\nmaxmemory 1kb"),
        fingerprint("# new\nmaxmemory  '1024'\r\ntimeout 5\r\n")
    );
    assert_ne!(fingerprint("timeout 5"), fingerprint("timeout 6"));
}

#[test]
fn errors_name_the_line_and_quote_no_password() {
    use FileKind::{DefaultPassword, Settings, Users};
    for (kind, text, expected) in [
        (Users, "\nhunter2", "line 2: expected: user NAME"),
        (Users, "user app on hunter2", "line 1: invalid rule 2: Syntax error"),
        (Users, "user app on <hunter2", "line 1: invalid rule 2: The password"),
        (Users, "user app #hunter2", "line 1: invalid rule 1: The password hash"),
        (Users, "user app (>hunter2 +get", "line 1: a selector has no closing parenthesis"),
        (Users, "user app\nuser app >hunter2", "line 2: this user is listed twice"),
        (Settings, "hunter2", "line 1: expected a name and a value"),
        (Settings, "requirepass hunter2", "use default-password-file"),
        (Settings, "maxmemory hunter2", "invalid maxmemory: argument must be a memory value"),
        (Settings, "maxmemory = 1gb", "invalid maxmemory"),
        (Settings, "maxmemry 1", "unknown cluster setting \"maxmemry\""),
        (Settings, "port 1", "port is a node setting"),
        (Settings, "declared-settings timeout", "is maintained by Quorate"),
        (Settings, "timeout 1\ntimeout 2", "line 2: timeout is listed twice"),
        (DefaultPassword, "", "holds no password"),
        (DefaultPassword, "# not yet: hunter2\n", "holds no password"),
        (DefaultPassword, "1\n2\n3\n4\n5\n6\n7\n8\nhunter2", "line 9: too many passwords"),
    ] {
        let error = Declaration::parse(kind, text.as_bytes()).err().expect(text).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text:?}: {error}");
    }
}

#[test]
fn one_error_names_every_invalid_line() {
    let error = |kind, text: &str| Declaration::parse(kind, text.as_bytes()).err().expect(text).to_string();
    assert_eq!(
        error(FileKind::Settings, "port 1\ntimeout 5\ntimeout 6\n# comment\nbind a"),
        "3 invalid lines:\n  line 1: port is a node setting; set it in the node's configuration\n  \
         line 3: timeout is listed twice\n  line 5: bind is a node setting; set it in the node's configuration"
    );
    assert_eq!(
        error(FileKind::Users, "user a hunter2 on what\nuser b on\nusr c"),
        "2 invalid lines:\n  line 1: invalid rule 1: Syntax error; invalid rule 3: Syntax error\n  \
         line 3: expected: user NAME RULE..."
    );
    let long = error(FileKind::Settings, &"port 1\n".repeat(1000));
    assert!(long.lines().count() == 102 && long.ends_with("and 900 more"), "{long}");
}

#[test]
fn fuzzing_any_declared_file() {
    let valid = [
        "user app on >a ~app:* %R~r &c +@all -flushall (~other:* +get)\nuser default off\n",
        "maxmemory 2gb\nnotify-keyspace-events \"Ex\"\nsave 900 1\nclient-output-buffer-limit normal 1 2 3\n",
        "# rotation\nold\nnew\n",
    ];
    Parser::new("commands-declared", declared_file, valid.map(|text| text.as_bytes().to_vec()).into())
        .words([
            "user ",
            "default ",
            "nopass",
            "reset",
            "(",
            ")",
            "\n",
            "\"",
            "#",
            ">",
            "~*",
            "\0",
            "save \"\"\n",
        ])
        .allocates(64 << 20, 20_000)
        .fuzz(1000);
}
