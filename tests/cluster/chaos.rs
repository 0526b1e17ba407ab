//! `quorate chaos` at the level `memory`. `tests/chaos/run` has the longer runs.

use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

use serde_json::Value as Json;
use tempfile::TempDir;

use crate::support::{QUORATE, calm};

/// Returns a base port whose client, admin and peer ports are free. The range is above that of the other tests.
fn free_base_port() -> u16 {
    const BASES: u32 = 40;
    let mut bases = (0..BASES).map(|i| 30_000 + 50 * ((std::process::id() + i) % BASES) as u16);
    let is_free = |base: &u16| {
        let offsets = [0, 1, 2, 20, 21, 22, 40, 41, 42];
        offsets.into_iter().all(|offset: u16| TcpListener::bind(("127.0.0.1", base + offset)).is_ok())
    };
    bases.find(is_free).expect("free ports of loopback")
}

fn chaos(dir: &TempDir, line: &str) -> Output {
    let mut command = Command::new(QUORATE);
    command.arg("chaos").args(line.split_whitespace()).current_dir(dir.path()).stdin(Stdio::null());
    command.output().expect("the binary runs")
}

#[test]
fn a_power_cut_is_injected_and_checked() {
    let dir = TempDir::with_prefix("quorate-test").expect("a temporary directory");
    let line = format!(
        "--start 3 --acknowledge memory --faults power-cut --pause 1ms --duration 3s --timeout 30s --json \
         --base-port {} -- {}",
        free_base_port(),
        calm(&["--segment-bytes", "4mb"]).join(" ")
    );
    let run = chaos(&dir, &line);
    assert!(run.status.success(), "{run:?}");
    let verdict: Json = serde_json::from_slice(&run.stdout).expect("a JSON result");
    assert!(verdict["power_cuts"]["cuts"].as_u64() >= Some(1), "{verdict}");
    assert!(verdict["power_cuts"]["lost_writes"].is_u64(), "{verdict}");

    let again = chaos(&dir, "--judge quorate-chaos.history --json");
    assert_eq!(again.stdout, run.stdout, "the history file holds all the evidence");
}

#[test]
fn faults_that_do_not_suit_the_level_or_the_workload_are_rejected() {
    let dir = TempDir::with_prefix("quorate-test").expect("a temporary directory");
    for (line, advice) in [
        ("--start 3 --acknowledge memory --faults kill-all", "use power-cut"),
        ("--start 3 --faults power-cut", "requires --acknowledge memory"),
        ("--start 3 --acknowledge memory --faults power-cut --load keys", "remove --load"),
    ] {
        let run = chaos(&dir, line);
        assert_eq!(run.status.code(), Some(2), "{line}: {run:?}");
        assert!(String::from_utf8_lossy(&run.stderr).contains(advice), "{line}: {run:?}");
    }
}
