//! Users and passwords are replicated to all nodes, and survive restarts.

use quorate_resp::Value;
use quorate_testkit::{Client, wait_until};

use crate::{
    call, call_ok, error_text, other_nodes, path_text, prepare_cluster, run_at, start_cluster, wait_for,
};

const NO_AUTH: &str = "NOAUTH Authentication required.";

fn error(client: &mut Client, args: &[&str]) -> String {
    let reply = call(client, args);
    error_text(&reply).unwrap_or_else(|| panic!("{args:?} gave {reply:?} instead of an error"))
}

/// No node ever serves data without the password.
#[test]
fn a_password_set_on_one_node_holds_on_all_and_after_a_kill_of_all() {
    let mut cluster = start_cluster(3, &[]);
    let secret = "a-secret-of-nobody";
    let mut early = cluster.client(1);
    call_ok(&mut early, &["SET", "key", "value"]);
    let mut admin = cluster.client(0);
    call_ok(&mut admin, &["CONFIG", "SET", "requirepass", secret]);
    call_ok(&mut admin, &["CONFIG", "REWRITE"]);
    assert_eq!(early.text(&["GET", "key"]).as_deref(), Some("value"), "who was connected stays so");

    for round in 0..2 {
        for node in 0..3 {
            // A node may lag the one that received the change.
            let mut client = wait_for("the node requires the password", || {
                let mut client = cluster.client(node);
                matches!(client.call(&["PING"]), Ok(Value::Error(_))).then_some(client)
            });
            for request in [&["INFO"][..], &["GET", "key"], &["CONFIG", "GET", "requirepass"], &["NOTHING"]] {
                let text = error(&mut client, request);
                assert!(text == NO_AUTH || request == ["NOTHING"], "{request:?}: {text}");
            }
            assert!(error(&mut client, &["AUTH", "wrong"]).starts_with("WRONGPASS "));
            call_ok(&mut client, &["AUTH", secret]);
            assert_eq!(client.text(&["GET", "key"]).as_deref(), Some("value"));
            let info = client.text(&["INFO", "everything"]).expect("a text");
            assert!(!info.contains(secret));
        }
        if round == 0 {
            (0..3).for_each(|node| cluster.kill(node));
            cluster.start_all();
        }
    }

    let mut client = cluster.client(2);
    call_ok(&mut client, &["AUTH", "default", secret]);
    call_ok(&mut client, &["CONFIG", "SET", "requirepass", ""]);
    wait_until("no password is required", || {
        matches!(cluster.client(0).call(&["GET", "key"]), Ok(Value::Bulk(_)))
    });
}

#[test]
fn the_admin_token_restores_a_default_user_that_is_locked_out() {
    let mut cluster = prepare_cluster(3, &[]);
    let dir = cluster.dir().to_owned();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.join(name), format!("{text}\n")).expect("it writes");
        dir.join(name).display().to_string()
    };
    let token = write("admin-token", "the-token-of-the-admin");
    (0..3).for_each(|node| cluster.add_args(node, &["--admin-token-file", &token]));
    (0..3).for_each(|node| cluster.spawn(node));
    let is_ok =
        |node: usize, args: &[&str]| !matches!(cluster.client(node).call(args), Ok(Value::Error(_)) | Err(_));
    let run = |args: &[&str]| run_at(&cluster, 0, args);
    wait_until("the node is ready", || run(&["health"]).code == 0);
    let mut admin = cluster.client(0);
    call_ok(&mut admin, &["ACL", "SETUSER", "app", "on", ">app-password", "~*", "+@read"]);

    let mut old = "a-password-of-nobody".to_owned();
    for (round, rule) in ["off", "-@all", "resetpass", "reset"].into_iter().enumerate() {
        call_ok(&mut admin, &["ACL", "SETUSER", "default", rule]);
        let new = format!("new password {round}");
        let reset = ["cluster", "reset-default-user", &write("password", &new)];
        assert_eq!(run(&reset).code, 3, "it needs the token");
        run(&[&reset[..], &["--token-file", &token]].concat()).success();
        wait_until("another node has the change", || is_ok(2, &["AUTH", &new]));
        assert!(
            !is_ok(2, &["AUTH", &old]) && !is_ok(2, &["PING"]) && is_ok(2, &["AUTH", "app", "app-password"])
        );
        admin = cluster.client(0);
        call_ok(&mut admin, &["AUTH", &new]);
        call_ok(&mut admin, &["SET", "key", "value"]);
        old = new;
    }
    cluster.wait_logged(0, "(redacted)");
    assert!(!cluster.has_logged(0, "new password"));
}

/// A user created or deleted on one node is created or deleted on all.
#[test]
fn users_are_the_same_on_all_nodes_and_their_connections_end_with_them() {
    let mut cluster = start_cluster(3, &[]);
    let mut admin = cluster.client(0);
    let rules = "on >a-password ~ann:* +@all -acl -flushall";
    let set: Vec<&str> = ["ACL", "SETUSER", "ann"].into_iter().chain(rules.split(' ')).collect();
    call_ok(&mut admin, &set);
    call_ok(&mut admin, &["ACL", "SAVE"]);

    for round in 0..2 {
        for node in 0..3 {
            let mut client = cluster.client(node);
            wait_for("the node knows the user", || client.text(&["AUTH", "ann", "a-password"]));
            call_ok(&mut client, &["SET", "ann:1", "x"]);
            assert!(error(&mut client, &["SET", "bob:1", "x"]).starts_with("NOPERM "));
            assert!(error(&mut client, &["FLUSHALL"]).starts_with("NOPERM "));
            // A script's calls are checked at apply, identically on every node. Otherwise the states would diverge.
            let script =
                "redis.call('SET', 'ann:2', ARGV[1]); redis.pcall('SET', 'bob:2', ARGV[1]); return 1";
            assert_eq!(client.integer(&["EVAL", script, "0", &node.to_string()]), 1);
        }
        for node in 0..3 {
            let mut client = cluster.client(node);
            assert_eq!(client.text(&["GET", "ann:2"]).as_deref(), Some("2"));
            assert_eq!(client.integer(&["EXISTS", "bob:1", "bob:2"]), 0);
            let Ok(Value::Array(users)) = client.call(&["ACL", "LIST"]) else { panic!("a list of users") };
            assert_eq!(users.len(), 2);
        }
        if round == 0 {
            (0..3).for_each(|node| cluster.kill(node));
            cluster.start_all();
        }
    }

    let mut elsewhere = cluster.client(1);
    call_ok(&mut elsewhere, &["AUTH", "ann", "a-password"]);
    let mut admin = cluster.client(0);
    assert_eq!(admin.integer(&["ACL", "DELUSER", "ann"]), 1);
    wait_until("the deleted user's connection to another node ends", || {
        elsewhere.call(&["GET", "ann:1"]).is_err()
    });
    wait_until("the user is gone on every node", || {
        let reply = cluster.client(2).call(&["AUTH", "ann", "a-password"]);
        matches!(reply, Ok(Value::Error(text)) if text.starts_with(b"WRONGPASS "))
    });
}

/// A node that was down when a user was deleted has stale ACLs until it reaches a leader. They must admit no client.
#[test]
fn a_restarted_node_accepts_no_stale_credentials() {
    let mut cluster = start_cluster(3, &["--hold-max", "2s"]);
    let late = cluster.follower();
    let others = other_nodes(late);
    let mut admin = cluster.client(others[0]);
    call_ok(&mut admin, &["ACL", "SETUSER", "ann", "on", ">a-password", "~*", "+@all"]);
    wait_for("the node knows the user", || cluster.client(late).text(&["AUTH", "ann", "a-password"]));
    cluster.kill(late);
    assert_eq!(admin.integer(&["ACL", "DELUSER", "ann"]), 1);
    call_ok(&mut admin, &["CONFIG", "SET", "requirepass", "a-secret"]);

    // Alone, the node cannot reach a leader.
    others.iter().for_each(|node| cluster.pause(*node, true));
    cluster.spawn(late);
    let mut early = cluster.client(late);
    let rejected = |client: &mut Client, args: &[&str]| {
        let text = error(client, args);
        assert!(text.starts_with("LOADING "), "{args:?}: {text}");
        text
    };
    wait_until("the node has waited for a leader long enough", || {
        for args in [&["AUTH", "ann", "a-password"][..], &["HELLO", "3", "AUTH", "ann", "a-password"]] {
            let reply = cluster.client(late).call(args);
            assert!(reply.is_err(), "the connection is closed: {reply:?}");
        }
        // The node had no password when it was stopped.
        let mut client = cluster.client(late);
        let info = client.text(&["INFO"]).expect("what clients wait by");
        assert!(info.contains("loading:1") && !info.contains("keys="), "{info}");
        rejected(&mut client, &["MONITOR"]);
        rejected(&mut cluster.client(late), &["GET", "key"]).contains("no contact with a leader")
    });
    assert!(cluster.nodes[late].get("/readyz").is_err(), "it is not ready");

    others.iter().for_each(|node| cluster.pause(*node, false));
    wait_until("the node has reached a leader", || {
        let reply = cluster.client(late).call(&["AUTH", "ann", "a-password"]);
        reply
            .map(|reply| assert!(matches!(reply, Value::Error(text) if text.starts_with(b"WRONGPASS "))))
            .is_ok()
    });
    cluster.wait_ready();
    // A client that connected early must authenticate like any other.
    assert_eq!(error(&mut early, &["GET", "key"]), NO_AUTH);
    call_ok(&mut early, &["AUTH", "a-secret"]);
    call_ok(&mut early, &["SET", "key", "value"]);
}

/// A cluster that starts with a password file is never open, and a later `CONFIG SET` overrides the file.
#[test]
fn a_password_file_sets_only_the_initial_password() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("password");
    std::fs::write(&file, "the first one\n").expect("a file");
    let mut cluster = start_cluster(3, &["--requirepass-file", path_text(&file)]);
    for node in 0..3 {
        let mut client = cluster.client(node);
        assert_eq!(error(&mut client, &["GET", "key"]), NO_AUTH);
        call_ok(&mut client, &["AUTH", "the first one"]);
        call_ok(&mut client, &["SET", "key", "value"]);
    }
    let mut admin = cluster.client(0);
    call_ok(&mut admin, &["AUTH", "the first one"]);
    call_ok(&mut admin, &["CONFIG", "SET", "requirepass", "the second one"]);
    for (password, change) in [("the second one", ""), ("", "")] {
        (0..3).for_each(|node| cluster.kill(node));
        cluster.start_all();
        for node in 0..3 {
            // A restarted node may lag the others.
            wait_until("the node has the latest password", || {
                let mut client = cluster.client(node);
                let request: &[&str] =
                    if password.is_empty() { &["GET", "key"] } else { &["AUTH", password] };
                matches!(client.call(request), Ok(Value::Bulk(_) | Value::Simple(_)))
            });
            let mut client = cluster.client(node);
            if password.is_empty() {
                // The password was removed on purpose.
                assert_eq!(client.text(&["GET", "key"]).as_deref(), Some("value"));
                continue;
            }
            assert!(error(&mut client, &["AUTH", "the first one"]).starts_with("WRONGPASS "));
        }
        if !password.is_empty() {
            let mut admin = cluster.client(1);
            call_ok(&mut admin, &["AUTH", password]);
            call_ok(&mut admin, &["CONFIG", "SET", "requirepass", change]);
        }
    }
}
