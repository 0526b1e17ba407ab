//! Runs the commands' golden scripts through every node of a three-node cluster.
//!
//! Skipped, and counted: steps marked `!`, which depend on the bare state's clock, seed or statistics; keyspace events,
//! which the bare state compares; and the rest of a script after a wait longer than [`WAIT_MS_MAX`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_conformance::golden::{Server, Target, replay};
use quorate_resp::{Protocol, Value};
use quorate_testkit::{Client, Cluster};

use crate::{count, start_cluster};

/// The longest wait in a script. Time cannot be set here, so the test really sleeps.
const WAIT_MS_MAX: i64 = 1_500;

/// A script assumes that no time passes between steps, but a busy machine may take a second. A difference that persists
/// over this many tries is not caused by timing.
const TRIES_MAX: usize = 12;

#[test]
fn every_node_passes_the_golden_scripts() {
    let cluster = start_cluster(3, &[]);
    let mut differences = Vec::new();
    let (mut steps, mut marked, mut cut) = (0, 0, 0);
    let all = count(0, 1) == 1;
    let defaults: Vec<_> = (0..3).map(|node| settings(&mut cluster.client(node))).collect();
    for (node, defaults) in defaults.iter().enumerate() {
        // The scripts take thousands of round trips, so a quick run sends each through only one node.
        let its =
            scripts().into_iter().enumerate().filter(|(i, _)| all || i % 3 == node).map(|(_, path)| path);
        for path in its {
            let script = fs::read_to_string(&path).expect("a readable script");
            let (script, was_cut) = without_long_waits(&script);
            cut += usize::from(was_cut);
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let attempt = || {
                let mut target = NodeTarget::connect(&cluster, node, defaults);
                let began = Instant::now();
                let actual = replay(&script, &mut target);
                let actual = actual.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                difference(&script, &actual, began.elapsed() - target.scripted)
            };
            let mut difference = attempt();
            for _ in 1..TRIES_MAX {
                let Some(text) = difference.take_if(|_| depends_on_time(&script)) else { break };
                println!("again, as time may have passed: node {node}, {name}: {text}");
                difference = attempt();
            }
            steps += script.lines().filter(|line| line.starts_with('>')).count();
            marked += script.lines().filter(|line| line.starts_with(">!") || line.starts_with(">~!")).count();
            differences.extend(difference.map(|text| format!("node {node}, {name}: {text}")));
        }
    }
    println!("{steps} steps, {marked} of them left out as marked; {cut} scripts cut at a long wait");
    assert!(differences.is_empty(), "replies differ from the scripts:\n{}", differences.join("\n"));
}

fn scripts() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../commands/tests/golden");
    let mut paths: Vec<PathBuf> = fs::read_dir(root)
        .expect("the directory of scripts")
        .flat_map(|group| fs::read_dir(group.expect("a group").path()).expect("a group's directory"))
        .map(|script| script.expect("a script").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "golden"))
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// Returns the script up to the first wait that is too long, and whether it was cut.
fn without_long_waits(script: &str) -> (String, bool) {
    let too_long = |line: &str| {
        let millis = line.strip_prefix("time +").and_then(|millis| millis.parse::<i64>().ok());
        millis.is_some_and(|millis| millis > WAIT_MS_MAX)
    };
    let kept: Vec<_> = script.lines().take_while(|line| !too_long(line)).collect();
    let cut = kept.len() < script.lines().count();
    (kept.iter().flat_map(|line| [line, "\n"]).collect(), cut)
}

/// Returns whether a script's replies may change if time passes between steps.
fn depends_on_time(script: &str) -> bool {
    let markers =
        ["TTL", "EXPIRE", "IDLE", " EX ", " PX ", "EXAT", "PXAT", "SETEX", "time +", "XADD", "LASTSAVE"];
    markers.iter().any(|word| script.contains(word))
}

/// Describes the first line that differs, ignoring events. `passed` is the elapsed time that the script did not
/// request.
fn difference(script: &str, actual: &str, passed: Duration) -> Option<String> {
    fn visible(text: &str) -> impl Iterator<Item = &str> {
        text.lines().filter(|line| !line.starts_with("  event "))
    }
    let mut request = "";
    for (expected, got) in visible(script).zip(visible(actual)) {
        if expected != got && !differs_by_time(request, expected, got, passed) {
            return Some(format!("{request}\n  script: {expected}\n  got:    {got}"));
        }
        if expected.starts_with('>') {
            request = expected;
        }
    }
    (visible(script).count() != visible(actual).count()).then(|| "one has more lines".to_owned())
}

/// Returns whether a reply in seconds differs from the script's by no more than `passed` explains.
fn differs_by_time(request: &str, expected: &str, got: &str, passed: Duration) -> bool {
    fn elements(reply: &str) -> Option<Vec<&str>> {
        Some(reply.strip_prefix('[')?.strip_suffix(']')?.split(", ").collect())
    }
    if let (Some(expected), Some(got)) = (elements(expected), elements(got)) {
        let is_explained =
            |(one, other): (&&str, &&str)| one == other || differs_by_time(request, one, other, passed);
        return expected.len() == got.len() && expected.iter().zip(&got).all(is_explained);
    }
    let seconds = |reply: &str| reply.strip_prefix("(integer) ")?.parse::<u64>().ok();
    let (Some(expected), Some(got)) = (seconds(expected), seconds(got)) else { return false };
    // Both are rounded, which may add a second.
    let most = passed.as_secs() + 1;
    match request.split(' ').nth(1) {
        Some("TTL" | "HTTL") => (expected.saturating_sub(most)..=expected).contains(&got),
        Some("OBJECT") if request.contains("IDLETIME") => (expected..=expected + most).contains(&got),
        _ => false,
    }
}

#[test]
fn only_time_replies_may_differ_by_elapsed_time() {
    let passed = Duration::from_millis(1_200);
    let differs = |expected, got| differs_by_time("> TTL a", expected, got, passed);
    assert!(differs("(integer) 50", "(integer) 48"));
    assert!(!differs("(integer) 50", "(integer) 47") && !differs("(integer) 50", "(integer) 51"));
    assert!(!differs("(integer) 50", "(integer) -1") && !differs("(integer) -1", "(integer) -2"));
    assert!(differs_by_time("> OBJECT IDLETIME s", "(integer) 0", "(integer) 2", passed));
    let fields = |got| differs_by_time(">+ HTTL h FIELDS 2 a b", "[(integer) 50, (integer) -1]", got, passed);
    assert!(fields("[(integer) 48, (integer) -1]"));
    assert!(!fields("[(integer) 47, (integer) -1]") && !fields("[(integer) 48, (integer) -2]"));
    assert!(!fields("[(integer) 48]"));
    assert!(!differs_by_time("> LLEN s", "(integer) 2", "(integer) 1", passed));
}

/// A node as the target of a script.
struct NodeTarget {
    client: Client,
    /// The total time that the script slept.
    scripted: Duration,
}

impl NodeTarget {
    /// Connects, flushes the cluster, and restores its initial settings.
    fn connect(cluster: &Cluster, node: usize, defaults: &Settings) -> NodeTarget {
        let mut client = cluster.client(node);
        reset_server(&mut client, defaults);
        NodeTarget { client, scripted: Duration::ZERO }
    }
}

/// Flushes the server, restores `defaults`, and switches the connection to RESP3.
pub(crate) fn reset_server(client: &mut Client, defaults: &Settings) {
    let now = settings(client);
    let changed = defaults.iter().filter(|(name, value)| now.get(*name) != Some(value));
    let resets = changed.map(|(name, value)| vec!["CONFIG", "SET", name, value]);
    for setup in [vec!["FLUSHALL"], vec!["FUNCTION", "FLUSH"], vec!["HELLO", "3"]].into_iter().chain(resets) {
        let reply = client.call(&setup).expect("an undisturbed node");
        assert!(!matches!(reply, Value::Error(_)), "{setup:?} gave {reply:?}");
    }
}

/// Every setting's name and value.
pub(crate) type Settings = BTreeMap<String, String>;

/// Reads all settings over a RESP2 connection.
pub(crate) fn settings(client: &mut Client) -> Settings {
    let Ok(Value::Array(all)) = client.call(&["CONFIG", "GET", "*"]) else {
        panic!("an undisturbed node reports its settings")
    };
    let text = |value: &Value| value.as_str().expect("settings are text").to_owned();
    all.as_chunks().0.iter().map(|[name, value]| (text(name), text(value))).collect()
}

impl Target for NodeTarget {
    fn request(&mut self, args: &[Vec<u8>]) -> (Value, Vec<String>) {
        let reply = self.client.call_bytes(args).unwrap_or_else(|error| {
            let args: Vec<_> = args.iter().map(|arg| String::from_utf8_lossy(arg)).collect();
            panic!("an undisturbed node did not reply to {args:?}: {error}")
        });
        (reply, Vec::new())
    }

    fn advance(&mut self, millis: i64) {
        let wait = Duration::from_millis(millis.unsigned_abs());
        self.scripted += wait;
        std::thread::sleep(wait);
    }

    fn protocol(&mut self, protocol: Protocol) {
        let version = if matches!(protocol, Protocol::Resp2) { "2" } else { "3" };
        self.client.call(&["HELLO", version]).expect("an undisturbed node");
    }

    fn select(&mut self, db: i64) {
        assert_eq!(self.client.text(&["SELECT", &db.to_string()]), Some("OK".into()));
    }

    fn events(&mut self, classes: &str) {
        let set = self.client.text(&["CONFIG", "SET", "notify-keyspace-events", classes]);
        assert_eq!(set, Some("OK".into()));
    }

    fn server(&self) -> Server {
        Server::Quorate
    }
}
