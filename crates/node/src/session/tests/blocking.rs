//! Blocking commands on a node without a cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Talk;
use crate::session::{Backend, Solo};

/// Has a client of its own say something; gives when it is over.
fn ask(solo: &Arc<Solo>, pipeline: &'static str) -> tokio::task::JoinHandle<String> {
    let mut talk = Talk::to(solo);
    tokio::spawn(async move { talk.say(pipeline).await })
}

/// Lets others run until so many clients wait.
async fn until_blocked(solo: &Arc<Solo>, wanted: usize) {
    let blocked = || solo.front().clients.all().iter().filter(|client| client.is_blocked()).count();
    while blocked() != wanted {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn those_who_wait_are_served_in_turn() {
    let solo: Arc<Solo> = Arc::default();
    let first = ask(&solo, "BLPOP none queue 0\nLLEN queue");
    until_blocked(&solo, 1).await;
    let second = ask(&solo, "BLMOVE queue other LEFT RIGHT 0");
    until_blocked(&solo, 2).await;
    let third = ask(&solo, "BZPOPMIN scores 0");
    until_blocked(&solo, 3).await;
    let mut talk = Talk::to(&solo);
    assert!(talk.text("INFO clients").await.contains("blocked_clients:3\n"));
    // `none`, `queue` and `scores`.
    assert!(talk.text("INFO clients").await.contains("total_blocking_keys:3\n"));
    assert_eq!(talk.say("RPUSH queue a b c\nZADD scores 1 m").await, ":3|:1|");
    assert_eq!(first.await.expect("it ends"), "*2|$5|queue|$1|a|:1|");
    assert_eq!(second.await.expect("it ends"), "$1|b|");
    assert_eq!(third.await.expect("it ends"), "*3|$6|scores|$1|m|$1|1|");
    assert_eq!(talk.say("LRANGE queue 0 -1\nLRANGE other 0 -1").await, "*1|$1|c|*1|$1|b|");
}

#[tokio::test]
async fn a_wait_ends_in_time_by_another_client_or_with_its_own() {
    let solo: Arc<Solo> = Arc::default();
    let mut talk = Talk::to(&solo);
    let late = ask(&solo, "BLPOP queue 0.01");
    while !late.is_finished() {
        // As the leader of a cluster does by itself.
        solo.tick();
        tokio::task::yield_now().await;
    }
    assert_eq!(late.await.expect("it ends"), "*-1|");

    let ended = ask(&solo, "BLPOP queue 0");
    until_blocked(&solo, 1).await;
    let clients = solo.front().clients.all();
    let id = clients.iter().find(|client| client.is_blocked()).expect("one that waits").id;
    assert_eq!(talk.say(&format!("CLIENT UNBLOCK {id} ERROR\nCLIENT UNBLOCK {id}")).await, ":1|:0|");
    assert_eq!(ended.await.expect("it ends"), "-UNBLOCKED client unblocked via CLIENT UNBLOCK|");

    let gone = ask(&solo, "BLPOP queue 0");
    until_blocked(&solo, 1).await;
    gone.abort();
    assert!(gone.await.expect_err("it was ended").is_cancelled());
    assert_eq!(talk.say("RPUSH queue a\nLLEN queue").await, ":1|:1|");
}

#[tokio::test]
async fn a_user_who_loses_the_right_to_what_they_wait_for_waits_no_longer() {
    let solo: Arc<Solo> = Arc::default();
    let mut talk = Talk::to(&solo);
    let rules = "ACL SETUSER ann on nopass ~a* +@all\nACL SETUSER bob on nopass ~* +@all";
    assert_eq!(talk.say(rules).await, "+OK|+OK|");
    let waiting: Vec<_> = [
        "AUTH ann x\nBLPOP a:1 0\nPING",
        "AUTH ann x\nXREAD BLOCK 0 STREAMS a:2 $\nPING",
        "AUTH ann x\nBLPOP a:kept 0",
        "AUTH bob x\nBLPOP a:1 0",
    ]
    .map(|pipeline| ask(&solo, pipeline))
    .into();
    until_blocked(&solo, 4).await;
    // The client still waits for all of it.
    assert_eq!(talk.say("ACL SETUSER ann ~b*").await, "+OK|");
    tokio::task::yield_now().await;
    assert_eq!(talk.say("ACL SETUSER ann resetkeys ~a:k*").await, "+OK|");
    until_blocked(&solo, 2).await;
    assert_eq!(talk.say("RPUSH a:1 x\nRPUSH a:kept y").await, ":1|:1|");
    let mut said = Vec::new();
    for wait in waiting {
        said.push(wait.await.expect("it ends"));
    }
    let no_key = "+OK|-NOPERM No permissions to access a key|+PONG|";
    assert_eq!(said[0], no_key);
    assert_eq!(said[1], no_key);
    assert_eq!(said[2], "+OK|*2|$6|a:kept|$1|y|");
    assert_eq!(said[3], "+OK|*2|$3|a:1|$1|x|", "the next in the queue is served");
}

#[tokio::test]
async fn a_reader_of_a_stream_waits_for_entries_and_keeps_track_of_it() {
    let solo: Arc<Solo> = Arc::default();
    let mut talk = Talk::to(&solo);
    let mut reader = Talk::to(&solo);
    reader.say("HELLO 3\nCLIENT TRACKING ON").await;
    let reading = tokio::spawn(async move {
        let reply = reader.say("XREAD BLOCK 0 STREAMS s $").await;
        (reply, reader)
    });
    until_blocked(&solo, 1).await;
    assert_eq!(talk.say("XADD s 1-1 f v").await, "$3|1-1|");
    let (reply, mut reader) = reading.await.expect("it ends");
    // It is told that what it has seen first has changed, and then reads what has changed it.
    assert_eq!(reply, ">2|$10|invalidate|*1|$1|s|%1|$1|s|*1|*2|$3|1-1|*2|$1|f|$1|v|");
    assert_eq!(reader.mail(), "", "that is not told again, and what comes later is");
    talk.say("XADD s 2-1 f v").await;
    assert_eq!(reader.mail(), ">2|$10|invalidate|*1|$1|s|");
    assert_eq!(solo.front().stats.lookups.hits.load(Relaxed), 1, "what was not there yet is no hit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_client_that_ends_the_wait_of_a_reader_is_told_whether_it_did() {
    let solo: Arc<Solo> = Arc::default();
    let mut outcomes = [0; 2];
    for round in 0..400 {
        let mut reader = Talk::to(&solo);
        let id = reader.session.client.id;
        let reading = tokio::spawn(async move { reader.say("XREAD BLOCK 0 STREAMS s $").await });
        until_blocked(&solo, 1).await;
        let (mut writer, mut ender) = (Talk::to(&solo), Talk::to(&solo));
        let adding = tokio::spawn(async move { writer.say("XADD s * f v").await });
        let ended = ender.say(&format!("CLIENT UNBLOCK {id}")).await;
        adding.await.expect("it is added");
        let reply = reading.await.expect("it ends");
        let is_ended = reply == "*-1|";
        assert_eq!(ended == ":1|", is_ended, "round {round}: {ended} {reply}");
        outcomes[usize::from(is_ended)] += 1;
        until_blocked(&solo, 0).await;
    }
    println!("read, ended: {outcomes:?}");
}

#[tokio::test]
async fn a_reply_that_may_have_been_written_is_requeued_only_with_at_least_once() {
    for (mode, has_left_the_session, len) in
        [("at-least-once", true, ":1|"), ("at-most-once", true, ":0|"), ("at-most-once", false, ":1|")]
    {
        let mut admin = Talk::new();
        admin.say(&format!("CONFIG SET blocking-pop-delivery {mode}\nRPUSH k token")).await;
        let mut worker = Talk::to(&admin.solo());
        let mut requests = [quorate_resp::Request::from_args(["BLPOP", "k", "0"])].into();
        assert_eq!(worker.session.execute(&mut requests).await, super::Flow::Continue);
        if has_left_the_session {
            worker.session.take_output();
        }
        drop(worker);
        assert_eq!(admin.say("LLEN k").await, len, "{mode}, {has_left_the_session}");
    }
}
