//! Which groups a copy of a batch holds, and for how long it is valid.

use tokio::time::advance;

use super::*;
use crate::clients::late_writes::rule::DEPARTURE_TIMEOUT;
use crate::clients::registry::{ClientOrigin, ConnectedClient};
use crate::metrics::IncidentKind;

const SECOND: Duration = Duration::from_secs(1);

fn client(batcher: &Batcher) -> Arc<ConnectedClient> {
    batcher.late.clients.register(ClientOrigin::default()).handle()
}

fn dropped(batcher: &Batcher) -> u64 {
    batcher.late.clients.incidents.total(IncidentKind::WriteDropped)
}

async fn write_as(batcher: &Arc<Batcher>, client: &Arc<ConnectedClient>) -> Task {
    submit(batcher, client, group(1).slots).await
}

async fn submit(batcher: &Arc<Batcher>, client: &Arc<ConnectedClient>, slots: Vec<Slot>) -> Task {
    client.presence.note_requests();
    let (batcher, group) =
        (batcher.clone(), RequestGroup { client: Some(client.clone()), identity: None, slots });
    let task = tokio::spawn(async move { batcher.write(group).await });
    // Lets the task run until it waits.
    tokio::time::sleep(2 * DEPARTURE_TIMEOUT).await;
    task
}

fn one_write(is_silent: bool) -> Vec<Slot> {
    let mut slots = group(1).slots;
    if let Slot::Write { style, .. } = &mut slots[0] {
        style.silent = is_silent;
    }
    slots
}

fn deadline_ms(leader: &RecordingLeader, i: usize) -> Option<i64> {
    match EntryData::decode(&leader.sent.lock()[i]) {
        Ok(EntryData::Batch { deadline, .. }) => deadline.map(|deadline| deadline.0),
        other => panic!("{other:?} is not a batch"),
    }
}

fn reply_to_all(groups: Vec<PendingGroup>) {
    groups.into_iter().for_each(|group| drop(group.reply.send(Ok(Bytes::new()))));
}

#[tokio::test(start_paused = true)]
async fn the_copy_that_is_applied_decides_the_outcome_of_a_departed_client() {
    for applied_copy in [0, 1] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        let departs = client(&batcher);
        let (abandoned, awaited) =
            (write_as(&batcher, &departs).await, write_as(&batcher, &client(&batcher)).await);
        batcher.connect(Some(Box::new(leader.clone())));
        advance(SECOND).await;
        departs.note_input_ended();
        batcher.connect(Some(Box::new(leader.clone())));
        assert_eq!([leader.requests(0), leader.requests(1)], [2, 1]);
        reply_to_all(batcher.applied(1, leader.requests(applied_copy)));
        assert!(awaited.await.unwrap().is_ok());
        let rejected = Err(Failure::Refused(ABANDONED.into()));
        assert_eq!(
            abandoned.await.unwrap(),
            if applied_copy == 0 { Ok(Bytes::new()) } else { rejected.clone() }
        );
        assert_eq!(write_as(&batcher, &departs).await.await.unwrap(), rejected, "the rest of its pipeline");
        assert_eq!(dropped(&batcher), 1 + applied_copy as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_expects_no_reply_survives_a_failover_but_no_partition() {
    for (closes_after, is_silent) in [(Duration::ZERO, false), (SECOND / 2, true)] {
        for (outage, requests) in [(SECOND, 1), (3 * SECOND, 0)] {
            let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
            let client = client(&batcher);
            batcher.connect(None);
            let _reply = submit(&batcher, &client, one_write(is_silent)).await;
            advance(closes_after).await;
            client.note_input_ended();
            advance(outage).await;
            batcher.connect(Some(Box::new(leader.clone())));
            assert_eq!(leader.requests(0), requests, "{closes_after:?}, {outage:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_in_the_queue_drops_a_write_only_if_this_node_alone_was_delayed() {
    for (is_stall, requests) in [(false, 1), (true, 0)] {
        let (batcher, leader) =
            (batcher(Limits { batches_in_flight_max: 1, ..Limits::default() }), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        let (departs, start) = (client(&batcher), Instant::now());
        let _replies = [write_as(&batcher, &client(&batcher)).await, write_as(&batcher, &departs).await];
        advance(SECOND).await;
        departs.note_input_ended();
        advance(5 * SECOND).await;
        if is_stall {
            batcher.late.clients.stalls.record(start);
        }
        reply_to_all(batcher.applied(1, 1));
        assert_eq!(leader.requests(1), requests, "{is_stall}");
    }
}

#[tokio::test(start_paused = true)]
async fn input_from_a_freeze_is_as_old_as_the_freeze() {
    for (freeze, has_left, error) in [
        (SECOND, true, None),
        (SECOND * 3 / 2, true, Some(ABANDONED)),
        (3 * SECOND, false, None),
        (3 * SECOND, true, Some(ABANDONED)),
        (11 * SECOND, false, Some(TIMED_OUT)),
    ] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        batcher.late.clients.stalls.note_running(false);
        advance(freeze).await;
        let client = client(&batcher);
        if has_left {
            client.note_input_ended();
        }
        let reply = write_as(&batcher, &client).await;
        assert_eq!(
            (leader.sequences().len(), dropped(&batcher)),
            if error.is_some() { (0, 1) } else { (1, 0) }
        );
        if let Some(error) = error {
            assert_eq!(reply.await.unwrap(), Err(Failure::Refused(error.into())), "{freeze:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_a_long_command_unless_its_node_stalls() {
    for (stall, is_sent) in [(Duration::ZERO, true), (5 * SECOND, true), (15 * SECOND, false)] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        // A full pipeline keeps the write in the queue.
        batcher.set_in_flight_bytes_max(1);
        let _script = write_as(&batcher, &client(&batcher)).await;
        let queued = write_as(&batcher, &client(&batcher)).await;
        advance(30 * SECOND).await;
        batcher.late.clients.stalls.record(Instant::now() - stall);
        batcher.note_busy(30 * SECOND);
        batcher.expire(Instant::now());
        reply_to_all(batcher.applied(1, 1));
        if is_sent {
            assert_eq!(leader.requests(1), 1, "after a stall of {stall:?}");
            reply_to_all(batcher.applied(2, 1));
        }
        assert_eq!((queued.await.unwrap().is_ok(), dropped(&batcher)), (is_sent, u64::from(!is_sent)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_write_has_time_to_cross_a_slow_link() {
    let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
    batcher.connect(Some(Box::new(leader.clone())));
    let _reply = submit(&batcher, &client(&batcher), group(1_000_000).slots).await;
    assert!(deadline_ms(&leader, 0) > Some(8_000), "a megabyte at 1 Mbit/s");
}

#[tokio::test(start_paused = true)]
async fn each_copy_gets_more_time_until_the_request_is_too_old_to_send() {
    let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
    let _reply = write_as(&batcher, &client(&batcher)).await;
    for wait_ms in [0, 2_000, 7_500, 1_000] {
        advance(Duration::from_millis(wait_ms)).await;
        batcher.connect(Some(Box::new(leader.clone())));
    }
    assert_eq!([0, 1, 2, 3].map(|i| deadline_ms(&leader, i)), [Some(1_000), Some(3_000), Some(10_000), None]);
    assert_eq!(leader.requests(3), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_short_timeout_has_given_up_even_if_it_sends_more_before_it_closes() {
    for sends_more in [false, true] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(None);
        let client = client(&batcher);
        let _reply = write_as(&batcher, &client).await;
        advance(SECOND / 25).await;
        if sends_more {
            client.presence.note_input();
        }
        client.note_input_ended();
        batcher.connect(Some(Box::new(leader.clone())));
        assert_eq!(leader.requests(0), 0, "{sends_more}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_link_is_closed_once_and_only_for_an_abandoned_write() {
    for (has_left, is_silent, is_closed) in [(false, false, false), (true, true, false), (true, false, true)]
    {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        let (client, start) = (client(&batcher), Instant::now());
        let _reply = submit(&batcher, &client, one_write(is_silent)).await;
        advance(SECOND / 2).await;
        if has_left {
            client.note_input_ended();
        }
        batcher.withdraw_abandoned(Instant::now(), Some(Instant::now()));
        assert!(!batcher.disconnected(), "the leader has sent something since the batch");
        batcher.withdraw_abandoned(start, Some(start));
        assert_eq!(batcher.disconnected(), is_closed, "{has_left}, {is_silent}");
        batcher.connect(Some(Box::new(leader.clone())));
        batcher.withdraw_abandoned(start, None);
        assert_eq!((batcher.disconnected(), leader.requests(1)), (false, usize::from(!is_closed)));
    }
}

#[tokio::test(start_paused = true)]
async fn input_behind_a_long_read_is_as_old_as_that_read() {
    for (read, has_left, is_silent, is_sent) in [
        (SECOND, true, false, true),
        (5 * SECOND, false, false, true),
        (5 * SECOND, true, true, true),
        (5 * SECOND, true, false, false),
        (11 * SECOND, false, false, false),
        (11 * SECOND, true, true, false),
    ] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        let mut watch = std::pin::pin!(batcher.late.clients.stalls.watch_connection_threads());
        assert!(futures_util::FutureExt::now_or_never(&mut watch).is_none());
        // The consensus thread keeps running.
        for step in [read - SECOND / 3, SECOND / 3] {
            advance(step).await;
            assert_eq!(
                batcher.late.clients.stalls.with_reads_since(Instant::now() - step),
                step,
                "the read still runs"
            );
        }
        let client = client(&batcher);
        client.presence.note_requests();
        if has_left {
            client.note_input_ended();
        }
        batcher.connect(Some(Box::new(leader.clone())));
        let _reply = submit(&batcher, &client, one_write(is_silent)).await;
        assert_eq!(leader.sequences().len(), usize::from(is_sent), "{read:?}, {has_left}, {is_silent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipe_survives_a_long_read_between_its_writes() {
    for (read, is_own, is_silent) in
        [(5 * SECOND, false, true), (5 * SECOND, false, false), (30 * SECOND, true, false)]
    {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        let mut watch = std::pin::pin!(batcher.late.clients.stalls.watch_connection_threads());
        assert!(futures_util::FutureExt::now_or_never(&mut watch).is_none());
        let client = client(&batcher);
        client.presence.note_requests();
        client.note_input_ended();
        advance(read).await;
        if is_own {
            client.presence.note_reads(read);
        }
        let _reply = submit(&batcher, &client, one_write(is_silent)).await;
        assert_eq!((leader.requests(0), dropped(&batcher)), (1, 0), "{read:?}, {is_silent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_during_a_short_freeze_drops_the_write_and_a_close_does_not() {
    for (freeze, was_reset, is_sent) in
        [(SECOND, true, false), (SECOND, false, true), (SECOND / 4, true, true)]
    {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(Some(Box::new(leader.clone())));
        let client = client(&batcher);
        batcher.late.clients.stalls.note_running(false);
        advance(freeze).await;
        batcher.late.clients.stalls.note_running(false);
        client.note_input_ended();
        if was_reset {
            client.presence.note_reset();
        }
        let _reply = submit(&batcher, &client, one_write(false)).await;
        assert_eq!(dropped(&batcher), u64::from(!is_sent), "{freeze:?}, {was_reset}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_may_have_given_up_in_the_listen_backlog() {
    for (wait_max, is_silent, requests) in
        [(SECOND / 100, false, 1), (SECOND / 10, false, 0), (SECOND / 10, true, 1)]
    {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(None);
        let client = client(&batcher);
        client.presence.note_listen_backlog(wait_max);
        let _reply = submit(&batcher, &client, one_write(is_silent)).await;
        client.note_input_ended();
        advance(SECOND / 2).await;
        batcher.connect(Some(Box::new(leader.clone())));
        assert_eq!(leader.requests(0), requests, "{wait_max:?}, {is_silent}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_interruption_ends_the_writes_of_connections_and_keeps_those_of_in_process_callers() {
    for is_sent in [false, true] {
        let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
        batcher.connect(is_sent.then(|| Box::new(leader.clone()) as _));
        let (remote, embedded) = (client(&batcher), client(&batcher));
        embedded.set_direct_caller(true);
        let (write, kept) = (write_as(&batcher, &remote).await, write_as(&batcher, &embedded).await);
        batcher.interrupt();
        assert_eq!((remote.is_killed(), embedded.is_killed()), (is_sent, false));
        if !is_sent {
            assert_eq!(write.await.unwrap(), Err(Failure::Refused(NO_LEADER.into())));
        }
        assert!(!kept.is_finished());
    }
}
