//! A client has no hidden mode: what one call does cannot change or delay the others.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::CallErrorKind::{Gap, Rejected};
use quorate::{CallError, Client, Command, Value};

use crate::site::{Site, completes, run, until_blocked};

const TTL: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_command_that_changes_the_mode_is_rejected_everywhere_and_names_its_method() {
    let site = Site::single().await;
    let client = site.client();
    let cases: [(&[&str], &str); 5] = [
        (&["multi", "EXEC", "DISCARD"], "Client::atomic"),
        (&["WATCH key", "UNWATCH"], "Client::optimistic"),
        (&["SUBSCRIBE a", "PSUBSCRIBE a", "SSUBSCRIBE a", "UNSUBSCRIBE"], "Client::subscribe"),
        (&["RESET", "QUIT"], "Node::client"),
        (
            &["CLIENT REPLY OFF", "client tracking on", "HELLO 2", "MONITOR", "SYNC", "REPLCONF ACK 1"],
            "Node::connect",
        ),
    ];
    for (lines, method) in cases {
        for line in lines {
            let args = Vec::from_iter(line.split(' '));
            let mut errors = vec![
                client.call::<()>(&args).await.unwrap_err(),
                client.execute(&args).await.unwrap_err(),
                client.atomic::<()>((("INCR", "n"), &args)).await.unwrap_err(),
                client.transaction([&["INCR", "n"][..], &args]).await.unwrap_err(),
                client.watch(&["n"]).await.unwrap().commit([&args]).await.unwrap_err(),
            ];
            let in_watch = client.watch(&["n"]).await.unwrap().execute(&args).await;
            assert_eq!(in_watch.is_ok(), line.starts_with("WATCH"), "{line}");
            errors.extend(in_watch.err());
            for error in errors {
                assert!(error.kind() == Rejected && error.to_string().contains(method), "{line}: {error}");
            }
        }
    }
    assert!(matches!(run(&client, "HELLO 3").await, Value::Map(_)));
    assert_eq!(client.incr("n", 1).await, Ok(1));
    site.stop().await;
}

#[tokio::test]
async fn a_vec_mixes_commands_of_any_shape() {
    let site = Site::single().await;
    let client = site.client();
    let set = Command::new("SET").arg("key").arg(("secret", "EX", 60));
    assert_eq!(format!("{set:?}"), r#"Command("SET", ..)"#);
    let commands = vec![set, Command::new(("SADD", "set")).arg([1, 2]), Command::new(("TTL", "key"))];
    assert_eq!(client.atomic(&commands).await, Ok((true, 2, 60)));
    assert_eq!(client.call(&commands[1]).await, Ok(0));
    site.stop().await;
}

#[tokio::test]
async fn no_call_waits_for_a_blocking_command_or_a_watch_of_its_client() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "SELECT 2").await;
    let mut watch = client.watch(&["n"]).await.unwrap();
    let mut pop = pin!(client.call::<(String, String)>(("BLPOP", "jobs", 0)));
    let mut read = pin!(client.call::<()>(("XREAD", "BLOCK", 0, "STREAMS", "stream", "$")));
    let mut wait = pin!(client.call::<()>(("WAIT", 1, 0)));
    tokio::select! {
        _ = &mut pop => panic!("no job"),
        _ = &mut read => panic!("no entry"),
        _ = &mut wait => panic!("no replica"),
        () = until_blocked(&client, 3) => {}
    }
    run(&client, "RPUSH jobs first").await;
    run(&client, "XADD stream * field value").await;
    run(&client, "INCR n").await;
    assert_eq!(completes(pop).await, Ok(("jobs".into(), "first".into())));
    assert_eq!(completes(read).await, Ok(()));
    assert_eq!(watch.call(("GET", "n")).await, Ok(1));
    assert_eq!(watch.atomic::<()>([("INCR", "n")]).await, Ok(None));
    site.stop().await;
}

#[tokio::test]
async fn a_blocking_command_has_the_database_of_its_position_among_the_calls() {
    let site = Site::single().await;
    let client = site.client();
    let (_, _, popped, _) = tokio::join!(
        biased;
        client.execute(&["SELECT", "1"]),
        client.execute(&["RPUSH", "jobs", "in 1"]),
        completes(client.blpop(&["jobs"], None)),
        client.execute(&["SELECT", "2"]),
    );
    assert_eq!(popped, Ok(Some(("jobs".into(), "in 1".into()))));
    // The session of the pop has returned, but not with its database.
    assert!(run(&client, "CLIENT INFO").await.as_str().unwrap().contains(" db=2 "));
    site.stop().await;
}

#[tokio::test]
async fn another_client_can_unblock_a_worker_by_its_id() {
    let site = Site::single().await;
    let (worker, other) = (site.client(), site.client());
    let id: u64 = worker.call(("CLIENT", "ID")).await.unwrap();
    let unblock = async {
        until_blocked(&other, 1).await;
        run(&other, &format!("CLIENT UNBLOCK {id}")).await
    };
    assert_eq!(
        tokio::join!(completes(worker.blpop(&["jobs"], None)), unblock),
        (Ok(None), Value::Integer(1))
    );
    site.stop().await;
}

async fn worker(site: &Site) -> Client {
    let client = site.client();
    for line in ["ACL SETUSER worker on >pw ~app:* &news +@all -@admin", "AUTH worker pw", "SELECT 2"] {
        run(&client, line).await;
    }
    client
}

fn code<T>(result: Result<T, CallError>) -> Option<String> {
    result.err()?.code().map(str::to_owned)
}

#[tokio::test]
async fn clones_locks_and_subscriptions_keep_the_database_and_the_user() {
    let site = Site::single().await;
    let client = worker(&site).await;
    let (clone, lock) = (client.clone(), client.lock("job", TTL).await.unwrap());
    clone.incr("app:n", 1).await.unwrap();
    assert_eq!(lock.atomic([("INCR", "app:n")]).await, Ok((2,)));
    assert_eq!(client.incr("app:n", 1).await, Ok(3));
    assert_eq!(site.client().get("app:n").await, Ok(None));
    for denied in [
        code(clone.get("other").await),
        code(lock.atomic::<()>([("INCR", "other")]).await),
        code(client.watch(&["other"]).await),
        code(client.subscribe(&["other"]).await),
    ] {
        assert_eq!(denied.as_deref(), Some("NOPERM"));
    }
    // A waiter needs no permission for the channel of the releases.
    let mut waiter = pin!(clone.lock("job", TTL));
    assert!(waiter.as_mut().now_or_never().is_none());
    crate::site::until_subscribers(&site.client(), "quorate:lock:job", 1).await;
    lock.unlock().await.unwrap();
    drop(completes(waiter).await.unwrap());
    site.stop().await;
}

#[tokio::test]
async fn changes_of_a_user_apply_to_all_that_has_its_login() {
    let site = Site::single().await;
    let (client, admin) = (worker(&site).await, site.client());
    let (unused, lock) = (client.clone(), client.lock("job", TTL).await.unwrap());
    run(&admin, "ACL SETUSER worker ~other -del").await;
    assert_eq!(
        (client.get("other").await, code(client.del("app:n").await).as_deref()),
        (Ok(None), Some("NOPERM"))
    );

    let mut subscription = client.subscribe(&["news"]).await.unwrap();
    let delete = async {
        until_blocked(&admin, 1).await;
        run(&admin, "ACL DELUSER worker").await;
        // This is another user.
        run(&admin, "ACL SETUSER worker on >new ~* +@all").await;
    };
    let (popped, ()) = tokio::join!(completes(client.blpop(&["app:jobs"], None)), delete);
    assert_eq!(completes(subscription.recv()).await.unwrap_err().kind(), Gap);
    for denied in [
        code(popped),
        code(client.get("app:n").await),
        code(unused.set("app:n", "1").await),
        code(client.clone().get("app:n").await),
        code(lock.atomic::<()>([("INCR", "app:n")]).await),
    ] {
        assert_eq!(denied.as_deref(), Some("NOPERM"));
    }
    run(&client, "AUTH worker new").await;
    assert_eq!(client.get("app:n").await, Ok(None));
    site.stop().await;
}

#[tokio::test]
async fn a_client_without_a_login_keeps_all_permissions() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "ACL SETUSER default -@all resetkeys >password").await;
    assert_eq!((client.incr("n", 1).await, client.clone().incr("n", 1).await), (Ok(1), Ok(2)));
    site.stop().await;
}
