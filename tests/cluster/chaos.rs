//! `quorate chaos` at the level `memory`. `tests/chaos/run` has the longer runs.

use std::net::TcpListener;
use std::process::Command;

use quorate_testkit::Outcome;
use tempfile::TempDir;

use crate::{QUORATE, calm};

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

fn chaos(dir: &TempDir, line: &str) -> Outcome {
    Outcome::of(Command::new(QUORATE).arg("chaos").args(line.split_whitespace()).current_dir(dir.path()))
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
    let run = chaos(&dir, &line).success();
    let verdict = run.json();
    assert!(verdict["power_cuts"]["cuts"].as_u64() >= Some(1), "{verdict}");
    assert!(verdict["power_cuts"]["lost_writes"].is_u64(), "{verdict}");

    let again = chaos(&dir, "--judge quorate-chaos.history --json");
    assert_eq!(again.out, run.out, "the history file holds all the evidence");
}

#[test]
fn faults_that_do_not_suit_the_level_or_the_workload_are_rejected() {
    let dir = TempDir::with_prefix("quorate-test").expect("a temporary directory");
    for (line, advice) in [
        ("--start 3 --acknowledge memory --faults kill-all", "use power-cut"),
        ("--start 3 --faults power-cut", "requires --acknowledge memory"),
        ("--start 3 --acknowledge memory --faults power-cut --load keys", "remove --load"),
    ] {
        chaos(&dir, line).expect_error(2, advice);
    }
}
