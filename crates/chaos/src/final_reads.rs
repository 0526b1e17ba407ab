//! The final reads, which check after the last fault that every acknowledged write is present.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use quorate_history::{Action, KeyOp, Operation, Outcome, Reply, Step};

use crate::Run;
use crate::client::{Client, now_or_panic};
use crate::generator::Workload;

/// How long a server may hold an element that it popped for a client that never got the reply.
const PENDING_DELIVERY_MAX: Duration = Duration::from_secs(11);
/// Attempts per read. The client moves to another server after each failure.
const TRIES_MAX: usize = 5;

/// A client that performs actions and records their outcomes.
pub trait RecordingClient {
    /// Performs an action. Returns the reply, or `None` after an error.
    fn perform(&mut self, action: Action) -> impl Future<Output = Option<Reply>>;
}

/// Reads back everything that `operations` touched, and returns them with these reads appended.
pub(crate) fn read(run: &Run, number: u32, mut operations: Vec<Operation>) -> Vec<Operation> {
    let mut client = Client::new(run, number, &run.final_reads_done);
    if let Some(gave_up) = last_unanswered_wait(&operations) {
        let until = Duration::from_micros(gave_up) + PENDING_DELIVERY_MAX;
        thread::sleep(until.saturating_sub(run.elapsed()));
    }
    now_or_panic(read_all(&mut client, &operations));
    if run.options.workloads.contains(&Workload::Messages) {
        // A subscriber that receives this message should have received all earlier ones.
        let (channel, message) = (run.shared.channel(), run.shared.unique());
        now_or_panic(perform_with_retries(&mut client, &Action::Publish { channel, message }));
        thread::sleep(Duration::from_millis(500));
    }
    operations.extend(client.into_operations());
    operations
}

/// Reads back everything that `operations` touched, so that the checkers detect lost writes. Pending deliveries to
/// clients that got no reply should have been returned by now.
pub async fn read_all(client: &mut impl RecordingClient, operations: &[Operation]) {
    let actions: BTreeSet<FinalRead> =
        operations.iter().flat_map(|operation| final_reads_for(&operation.action)).collect();
    for last in actions {
        match last {
            FinalRead::Key(key, op) => {
                let op = [KeyOp::Get, KeyOp::Members, KeyOp::Fields, KeyOp::Ranking][op].clone();
                perform_with_retries(client, &Action::Key { key, op }).await;
            }
            FinalRead::List(list) => {
                drop(perform_with_retries(client, &Action::Transaction(vec![Step::Read(list)])).await)
            }
            FinalRead::Appends(list) => {
                perform_with_retries(client, &Action::ReadAppends { list }).await;
            }
            FinalRead::Queue(queue) => {
                let pop = Action::Pop { queue, waits: false };
                while perform_with_retries(client, &pop).await.is_some_and(|reply| reply != Reply::Nil) {}
            }
            FinalRead::Stream(stream, group) => {
                let rest = Action::Deliver { stream: stream.clone(), group: group.clone(), waits: false };
                while perform_with_retries(client, &rest).await.is_some_and(|reply| !reply.parts().is_empty())
                {
                }
                perform_with_retries(client, &Action::Pending { stream: stream.clone(), group }).await;
                while perform_with_retries(client, &rest).await.is_some_and(|reply| !reply.parts().is_empty())
                {
                }
                perform_with_retries(client, &Action::Entries { stream }).await;
            }
        }
    }
}

async fn perform_with_retries(client: &mut impl RecordingClient, action: &Action) -> Option<Reply> {
    for _ in 0..TRIES_MAX {
        if let Some(reply) = client.perform(action.clone()).await {
            return Some(reply);
        }
    }
    None
}

/// Returns the last time that a client gave up on a pop or a group read.
fn last_unanswered_wait(operations: &[Operation]) -> Option<u64> {
    let waits = |operation: &&Operation| {
        matches!(operation.outcome, Outcome::Unknown(_))
            && matches!(operation.action, Action::Pop { .. } | Action::Deliver { .. })
    };
    operations.iter().filter(waits).map(Operation::returned).max()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FinalRead {
    Key(String, usize),
    List(String),
    Appends(String),
    Queue(String),
    Stream(String, String),
}

fn final_reads_for(action: &Action) -> Vec<FinalRead> {
    match action {
        Action::Key { key, op } => {
            let how = match op {
                KeyOp::Join(_) | KeyOp::Leave(_) | KeyOp::Members => 1,
                KeyOp::PutField(..) | KeyOp::DropField(_) | KeyOp::IncrementField(..) | KeyOp::Fields => 2,
                KeyOp::Score(..)
                | KeyOp::Raise(..)
                | KeyOp::Unscore(_)
                | KeyOp::PopLowest
                | KeyOp::Ranking => 3,
                _ => 0,
            };
            vec![FinalRead::Key(key.clone(), how)]
        }
        Action::Transaction(steps) => {
            let list = |step: &Step| match step {
                Step::Append(list, _) | Step::Read(list) => FinalRead::List(list.clone()),
            };
            steps.iter().map(list).collect()
        }
        Action::Append { list, .. } => vec![FinalRead::Appends(list.clone())],
        Action::Push { queue, .. } => vec![FinalRead::Queue(queue.clone())],
        Action::Deliver { stream, group, .. } => vec![FinalRead::Stream(stream.clone(), group.clone())],
        _ => Vec::new(),
    }
}
