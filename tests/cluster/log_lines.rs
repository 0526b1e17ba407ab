//! Logging never blocks a node, whatever happens to its log output.

use std::fs::File;
use std::io::pipe;
use std::os::fd::OwnedFd;

use quorate_testkit::{Cluster, wait_until};

use crate::{call_ok, other_nodes, prepare_cluster, sample};

/// Starts a cluster with this log output and kills the leader, which makes the others log. They must still serve.
fn check(log: impl Fn() -> OwnedFd) -> Cluster {
    let mut cluster = prepare_cluster(3, &[]);
    for node in 0..3 {
        cluster.spawn_logging_to(node, log());
    }
    cluster.wait_ready();
    let leader = cluster.leader();
    cluster.kill(leader);
    for other in other_nodes(leader) {
        call_ok(&mut cluster.client(other), &["SET", "key", "value"]);
    }
    cluster
}

fn stop(mut cluster: Cluster) {
    // Fails if a node does not exit.
    (0..3).for_each(|node| cluster.stop(node));
}

#[test]
fn a_log_on_a_full_disk_does_not_block_and_counts_dropped_lines() {
    let cluster = check(|| File::options().write(true).open("/dev/full").expect("Linux has one").into());
    let running = (0..3).find(|node| cluster.is_running(*node)).expect("two of them");
    wait_until("lines are dropped", || {
        sample(&cluster, running, "quorate_log_lines_dropped_total") > Some(0.0)
    });
    stop(cluster);
}

#[test]
fn a_closed_log_pipe_does_not_block() {
    stop(check(|| pipe().expect("a pipe").1.into()));
}

#[test]
fn a_full_log_pipe_does_not_block() {
    let (_reader, writer) = pipe().expect("a pipe");
    // Fill the pipe first.
    let mut filler = File::from(OwnedFd::from(writer.try_clone().expect("a second handle")));
    rustix::io::ioctl_fionbio(&filler, true).expect("it need not block");
    while std::io::Write::write(&mut filler, &[b'x'; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&filler, false).expect("it blocks again");
    stop(check(|| writer.try_clone().expect("a handle").into()));
}
