//! Which groups a copy of a batch holds, and for how long it is valid.

use tokio::time::advance;

use super::*;
use crate::clients::registry::{ClientOrigin, ClientRegistry, ConnectedClient};

const SECOND: Duration = Duration::from_secs(1);

fn client() -> Arc<ConnectedClient> {
    Arc::<ClientRegistry>::default().register(ClientOrigin::default()).handle()
}

async fn write_as(batcher: &Arc<Batcher>, client: &Arc<ConnectedClient>) -> Task {
    let (batcher, group) = (batcher.clone(), RequestGroup::of(client.clone(), group(1).slots));
    let task = tokio::spawn(async move { batcher.write(group).await });
    // Lets the task run until it waits.
    tokio::time::sleep(Duration::from_millis(1)).await;
    task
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
        let (batcher, leader, departs) = (batcher(Limits::default()), RecordingLeader::default(), client());
        let (abandoned, awaited) = (write_as(&batcher, &departs).await, write_as(&batcher, &client()).await);
        batcher.connect(Some(Box::new(leader.clone())));
        advance(SECOND).await;
        departs.note_input_ended();
        batcher.connect(Some(Box::new(leader.clone())));
        assert_eq!([leader.requests(0), leader.requests(1)], [2, 1]);
        reply_to_all(batcher.applied(1, leader.requests(applied_copy)));
        assert!(awaited.await.unwrap().is_ok());
        let rejected = Err(Failure::Refused(NO_LEADER.into()));
        assert_eq!(
            abandoned.await.unwrap(),
            if applied_copy == 0 { Ok(Bytes::new()) } else { rejected.clone() }
        );
        assert_eq!(write_as(&batcher, &departs).await.await.unwrap(), rejected, "the rest of its pipeline");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_closes_at_once_survives_a_failover_but_no_partition() {
    for (outage, requests) in [(SECOND, 1), (2 * SECOND, 0)] {
        let (batcher, leader, client) = (batcher(Limits::default()), RecordingLeader::default(), client());
        let _reply = write_as(&batcher, &client).await;
        client.note_input_ended();
        advance(outage).await;
        batcher.connect(Some(Box::new(leader.clone())));
        assert_eq!(leader.requests(0), requests, "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn input_from_a_stall_runs_only_if_its_client_waits_and_the_stall_was_short() {
    for (stall, has_left, runs) in [(SECOND, false, true), (SECOND, true, false), (11 * SECOND, false, false)]
    {
        let (batcher, leader, client) = (batcher(Limits::default()), RecordingLeader::default(), client());
        batcher.connect(Some(Box::new(leader.clone())));
        let start = Instant::now();
        advance(stall).await;
        if has_left {
            client.note_input_ended();
        }
        client.presence.note_stall(start);
        let reply = write_as(&batcher, &client).await;
        assert_eq!(
            (leader.sequences().len() == 1, reply.is_finished()),
            (runs, !runs),
            "{stall:?}, {has_left}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_copy_gets_more_time_until_the_request_is_too_old_to_send() {
    let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
    let _reply = write_as(&batcher, &client()).await;
    for wait_ms in [0, 2_000, 7_500, 1_000] {
        advance(Duration::from_millis(wait_ms)).await;
        batcher.connect(Some(Box::new(leader.clone())));
    }
    assert_eq!([0, 1, 2, 3].map(|i| deadline_ms(&leader, i)), [Some(1_000), Some(3_000), Some(10_000), None]);
    assert_eq!(leader.requests(3), 0);
}
