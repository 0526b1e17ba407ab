//! Tests of the views against an in-memory backend.

use std::assert_matches;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures_util::future::BoxFuture;
use quorate_engine::group::Failure;
use quorate_engine::metrics::HotKey;
use quorate_engine::session::{Backend, ClientOrigin, InMemoryBackend, Session};
use quorate_keyspace::{Keyspace, Millis};
use quorate_resp::Request;

use super::clients::{ClientFilter, local};
use super::hot_keys::ClusterHotKeys;
use super::keys::{KeyBrowser, KeyDetail, KeyName, KeyQuery, KeySummary, Source};
use super::largest::Search;
use super::viewer::{ViewError, Viewer};

struct Fixture {
    backend: Arc<InMemoryBackend>,
    session: Session<InMemoryBackend>,
    browser: KeyBrowser,
}

impl Fixture {
    async fn new(commands: &[&str]) -> Fixture {
        let backend = Arc::new(InMemoryBackend::default());
        let mut session = Session::new(Arc::clone(&backend), ClientOrigin::default());
        session.trust();
        let mut fixture = Fixture { browser: KeyBrowser::new(Arc::clone(&backend)), backend, session };
        for command in commands {
            fixture.run(command.as_bytes()).await;
        }
        fixture
    }

    async fn run(&mut self, command: &[u8]) -> String {
        let mut requests = VecDeque::from([Request::from_args(command.split(|byte| *byte == b' '))]);
        let _ = self.session.execute(&mut requests).await;
        let reply = String::from_utf8_lossy(&self.session.take_output().concat()).into_owned();
        assert!(!reply.starts_with('-'), "{reply}");
        reply
    }

    fn user(&self, name: &str) -> Viewer {
        self.backend.with_state(|state| Viewer::of_user(state.users.get(name.as_bytes()).expect("a user")))
    }

    async fn detail(&self, viewer: &Viewer, name: &str) -> Result<KeyDetail, ViewError> {
        self.browser.detail(viewer, KeyName { name: Some(name.into()), ..KeyName::default() }).await
    }

    async fn search(&self) -> Search {
        let mut search = self.browser.find_largest(&Viewer::default()).await.expect("a search");
        while search.running {
            tokio::task::yield_now().await;
            search = self.browser.largest(&Viewer::default()).expect("a search");
        }
        search
    }
}

fn names(keys: &[KeySummary]) -> Vec<&str> {
    keys.iter().map(|key| key.name.as_str()).collect()
}

fn numbered(prefix: &str, count: usize, item: impl Fn(usize) -> String) -> String {
    format!("{prefix} {}", (0..count).map(item).collect::<Vec<_>>().join(" "))
}

#[tokio::test]
async fn pages_hold_every_matching_key_once() {
    let fixture =
        Fixture::new(&[&numbered("MSET", 300, |i| format!("a{i} 1 b{i} 1")), "RPUSH a-list x"]).await;
    let (mut seen, mut cursor) = (BTreeSet::new(), 0);
    loop {
        let (pattern, kind) = (Some("a*".into()), Some("string".into()));
        let query = KeyQuery { db: None, pattern, kind, cursor: Some(cursor), limit: Some(70) };
        let page = fixture.browser.list(&Viewer::default(), query).await.expect("a page");
        assert!(page.keys.len() <= 70);
        page.keys.into_iter().for_each(|key| assert!(seen.insert(key.name)));
        cursor = page.cursor;
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen, (0..300).map(|i| format!("a{i}")).collect::<BTreeSet<_>>());
}

#[tokio::test]
async fn every_type_has_a_preview() {
    let mut fixture = Fixture::new(&[
        "HSET hash f v",
        "RPUSH list a 7",
        "SADD set 5",
        "ZADD zset 1.5 m",
        "XADD stream 1-1 f old",
        "XADD stream 2-0 f new",
    ])
    .await;
    fixture.run(b"SET \xff\\ a\x00 EX 100").await;
    for (name, expected) in [
        (r"\xff\\", r"a\x00"),
        ("hash", "f v"),
        ("list", "0 a, 1 7"),
        ("set", "5"),
        ("zset", "1.5 m"),
        ("stream", "2-0 f new, 1-1 f old"),
    ] {
        let detail = fixture.detail(&Viewer::default(), name).await.expect("a key");
        let (key, value) = (detail.key.expect("a key"), detail.value.expect("a value"));
        let rows: Vec<_> = value.rows.iter().map(|row| row.join(" ")).collect();
        assert_eq!((key.name.as_str(), rows.join(", ").as_str()), (name, expected));
        assert_eq!(key.ttl_ms.is_some(), key.kind == "string");
        assert!(!value.truncated);
    }
    assert!(fixture.detail(&Viewer::default(), "absent").await.expect("a reply").key.is_none());
}

#[tokio::test]
async fn previews_are_bounded() {
    let list = numbered("RPUSH list", 101, |_| "x".repeat(600));
    let stream = numbered("XADD stream 1-1", 101, |i| format!("f{i} v"));
    let fixture = Fixture::new(&[&list, &stream, "SETRANGE string 100000 x"]).await;
    for (name, rows, characters) in [("list", 100, 513), ("stream", 100, 1), ("string", 1, 4 * 16384 + 1)] {
        let value = fixture.detail(&Viewer::default(), name).await.expect("a key").value.expect("a value");
        let last_cell = value.rows[0].last().expect("a cell");
        assert_eq!((value.rows.len(), last_cell.chars().count(), value.truncated), (rows, characters, true));
    }
}

#[tokio::test]
async fn the_search_finds_the_largest_keys_and_changes_nothing() {
    let many = numbered("MSET", 5000, |i| format!("k{i} 1"));
    let policy = "CONFIG SET maxmemory-policy allkeys-lfu";
    let fixture =
        Fixture::new(&[policy, &many, "SETRANGE second 5000 x", "SELECT 3", "SETRANGE first 90000 x"]).await;
    let digest = || fixture.backend.with_state(|state| state.keyspace.digest());
    let before = digest();

    let search = fixture.search().await;
    assert_eq!((search.scanned, search.total, search.keys.len()), (5002, 5002, 100));
    assert_eq!(names(&search.keys[..2]), ["first", "second"]);
    assert_eq!(search.keys[0].db, 3);
    assert_eq!(search.prefixes.iter().map(|prefix| prefix.keys).sum::<usize>(), 5002);
    assert!(fixture.detail(&Viewer::default(), "second").await.expect("a reply").key.is_some());
    // The digest covers each key's LFU counter.
    assert_eq!(digest(), before);
}

#[tokio::test]
async fn a_second_request_joins_the_running_search() {
    let fixture = Fixture::new(&[&numbered("MSET", 5000, |i| format!("k{i} 1"))]).await;
    assert!(fixture.browser.find_largest(&Viewer::default()).await.expect("a search").running);
    // A second task would count every key again.
    assert_eq!(fixture.search().await.scanned, 5000);
}

#[tokio::test]
async fn the_acl_of_a_user_applies() {
    let fixture = Fixture::new(&[
        "MSET app:1 v secret v",
        "HSET app:hash f v",
        "ACL SETUSER app on ~app:* +@all -hgetall -select",
        "ACL SETUSER writer on %W~* +@all",
        "ACL SETUSER ops on ~* +@admin",
        "SELECT 1",
        "SET app:2 v",
    ])
    .await;
    let (app, writer, ops) = (fixture.user("app"), fixture.user("writer"), fixture.user("ops"));
    fixture.search().await;
    let page = fixture.browser.list(&app, KeyQuery::default()).await.expect("a page");
    assert_eq!(page.databases.len(), 1);
    assert!(fixture.browser.largest(&app).expect("a search").prefixes.is_empty());
    for keys in [page.keys, fixture.browser.largest(&app).expect("a search").keys] {
        assert_eq!(BTreeSet::from_iter(names(&keys)), BTreeSet::from(["app:1", "app:hash"]));
    }
    assert!(fixture.detail(&app, "app:1").await.is_ok());
    for (viewer, name) in [(&app, "secret"), (&app, "absent"), (&app, "app:hash"), (&writer, "app:1")] {
        assert!(matches!(fixture.detail(viewer, name).await, Err(ViewError::Denied(_))), "{name}");
    }
    let other_db = KeyQuery { db: Some(1), ..KeyQuery::default() };
    assert_matches!(fixture.browser.list(&app, other_db).await, Err(ViewError::Denied("SELECT")));
    assert_matches!(fixture.browser.list(&ops, KeyQuery::default()).await, Err(ViewError::Denied("SCAN")));
    assert_matches!(fixture.browser.find_largest(&ops).await, Err(ViewError::Denied("SCAN")));
}

#[tokio::test]
async fn clients_are_filtered_and_counted() {
    let fixture = Fixture::new(&["CLIENT SETNAME Web=<b>"]).await;
    let _second = Session::new(Arc::clone(&fixture.backend), ClientOrigin::default());
    let all = local(fixture.backend.context(), &ClientFilter::new("", 1));
    assert_eq!((all.total, all.clients.len()), (2, 1));
    let named = local(fixture.backend.context(), &ClientFilter::new("web", 10));
    let [client] = &named.clients[..] else { panic!("{named:?}") };
    assert_eq!([&client.name, &client.user, &client.command], ["Web=<b>", "default", "client|setname"]);
    assert!(client.memory_bytes > 0);
}

#[tokio::test]
async fn clients_are_grouped_by_host() {
    let fixture = Fixture::new(&[]).await;
    let connect = |addr: &str| {
        fixture
            .backend
            .context()
            .clients
            .register(ClientOrigin { addr: addr.into(), ..ClientOrigin::default() })
    };
    let _clients = ["10.0.0.1:1", "[::1]:1", "[::1]:2", "[::1]:3", "10.0.0.1:2"].map(connect);
    let list = local(fixture.backend.context(), &ClientFilter::new("", 2));
    let hosts = Vec::from_iter(list.hosts.iter().map(|host| (host.host.as_str(), host.connections)));
    assert_eq!(hosts, [("[::1]", 3), ("10.0.0.1", 2)]);
    assert!(list.hosts[0].names.is_empty());
}

#[tokio::test]
async fn the_pages_of_a_collection_hold_every_element_once() {
    let mut fixture = Fixture::new(&[
        &numbered("HSET hash", 250, |i| format!("f{i} {i}")),
        &numbered("RPUSH list", 250, |i| i.to_string()),
        &numbered("SADD set", 250, |i| i.to_string()),
        &numbered("ZADD zset", 250, |i| format!("{i} {i}")),
    ])
    .await;
    for i in 0..250 {
        fixture.run(format!("XADD stream * a {i} b {i} c {i}").as_bytes()).await;
    }
    for (name, copies) in [("hash", 1), ("list", 1), ("set", 1), ("zset", 1), ("stream", 3)] {
        let page = |cursor| async {
            let query = KeyName { name: Some(name.into()), cursor, ..KeyName::default() };
            fixture.browser.detail(&Viewer::default(), query).await.expect("a key").value.expect("a value")
        };
        let (mut seen, mut cursor) = (Vec::new(), None);
        loop {
            let value = page(cursor).await;
            seen.extend(value.rows.iter().map(|row| row[row.len() - 1].parse::<usize>().expect("a number")));
            cursor = value.next;
            if cursor.is_none() {
                break;
            }
        }
        seen.sort_unstable();
        assert_eq!(seen, Vec::from_iter((0..250).flat_map(|i| vec![i; copies])), "{name}");
        let beyond = if name == "stream" { 0 } else { u64::MAX };
        assert!(page(Some(beyond.to_string())).await.rows.is_empty(), "{name}");
    }
}

#[tokio::test]
async fn consumer_groups_are_shown_only_with_permission() {
    let fixture = Fixture::new(&[
        "XGROUP CREATE jobs workers 0 MKSTREAM",
        "XADD jobs * f 1",
        "XADD jobs * f 2",
        "XREADGROUP GROUP workers one COUNT 1 STREAMS jobs >",
        "ACL SETUSER reader on ~* +@all -xinfo",
    ])
    .await;
    let groups = fixture.detail(&Viewer::default(), "jobs").await.expect("a key").groups;
    let [group] = &groups[..] else { panic!("{groups:?}") };
    assert_eq!((group.name.as_str(), group.consumers, group.pending, group.lag), ("workers", 1, 1, Some(1)));
    assert!(fixture.detail(&fixture.user("reader"), "jobs").await.expect("a key").groups.is_empty());
}

#[tokio::test]
async fn the_acl_of_a_user_applies_to_hot_keys() {
    let fixture = Fixture::new(&["ACL SETUSER app on ~app:* +@all -select -client"]).await;
    let long = format!("app:{}", "x".repeat(HotKey::NAME_BYTES_MAX - 4));
    let seen_by = |viewer: &Viewer| {
        let mut hot = ClusterHotKeys::default();
        for (db, name) in [(0, "app:1"), (1, "app:2"), (0, "secret"), (0, &long)] {
            hot.all.keys.push(HotKey { db, name: name.into(), ..HotKey::default() });
        }
        Vec::from_iter(hot.seen_by(viewer).keys.into_iter().map(|key| (key.name, key.client.is_some())))
    };
    assert_eq!(seen_by(&fixture.user("app")), [("app:1".to_owned(), false)]);
    assert_eq!(seen_by(&Viewer::default()).len(), 4);
}

#[tokio::test]
async fn the_error_codes_of_scripts_are_not_shown() {
    let fixture = Fixture::new(&["SET a 1"]).await;
    for reply in ["WRONGTYPE x", "SECRET x", "another-value x"] {
        fixture.backend.context().stats.error(reply.as_bytes());
    }
    let table = super::commands::local(fixture.backend.context());
    assert_eq!(table.errors, [("WRONGTYPE".to_owned(), 1), ("other".to_owned(), 2)].into());
    assert_eq!((table.commands["set"].calls, table.commands["set"].failed), (1, 0));
}

#[tokio::test]
async fn a_search_that_panics_can_be_started_again() {
    /// Panics in its second read, which is the first of the search's task.
    struct Faulty(Arc<InMemoryBackend>, AtomicUsize);

    impl Source for Faulty {
        fn catch_up(&self) -> BoxFuture<'_, Result<Millis, Failure>> {
            Source::catch_up(&*self.0)
        }

        fn read(&self, reader: &mut dyn FnMut(&Keyspace)) {
            assert_ne!(self.1.fetch_add(1, Relaxed), 1, "a bug for the test");
            Source::read(self.0.as_ref(), reader);
        }
    }

    let mut fixture = Fixture::new(&["SET a 1"]).await;
    fixture.browser.source = Arc::new(Faulty(Arc::clone(&fixture.backend), AtomicUsize::new(0)));
    let searches = async { [fixture.search().await.scanned, fixture.search().await.scanned] };
    assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(60), searches).await, Ok([0, 1]));
}
