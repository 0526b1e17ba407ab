//! The writing phase of an undo: sends a batch of keys, replays the log up to it, and repeats.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use quorate_engine::admin::Done;
use quorate_recovery::replay::Replay;
use quorate_recovery::undo::{Plan, REQUEST_KEYS_MAX, RestoreOutcome};
use serde_json::json;

use super::report::Report;
use crate::exit::{Code, Failure};
use crate::progress::Progress;
use crate::replay::{ClusterSource, Source};

/// The smallest batch. A key is sent again if any key with its hash prefix is removed while its batch is in flight, so
/// batches shrink on a cluster that removes many keys.
const BATCH_KEYS_MIN: usize = 128;
/// The undo gives up if it has finished no key for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);

/// Applies the log up to `index` at least.
pub(super) fn follow(
    cluster: &ClusterSource,
    replay: &mut Replay,
    plan: &mut Plan,
    index: u64,
) -> Result<(), Failure> {
    while replay.next_index() <= index {
        for entry in cluster.read_log(cluster.span(), replay.next_index())? {
            replay.apply(&entry, Some(&mut *plan)).map_err(anyhow::Error::from)?;
        }
    }
    Ok(())
}

/// Restores the plan's queued keys.
pub(super) fn run(
    cluster: &ClusterSource,
    replay: &mut Replay,
    plan: &mut Plan,
    report: &mut Report<'_>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let total = plan.queued();
    progress.phase("restoring", total as u64, "keys");
    // The confirmation may have taken long.
    follow(cluster, replay, plan, cluster.committed()?)?;
    let (mut keys_max, mut is_guarded, mut progressed) = (REQUEST_KEYS_MAX, false, Instant::now());
    while plan.queued() > 0 {
        if progressed.elapsed() > PROGRESS_TIMEOUT {
            let reason = anyhow!("the cluster removes keys too fast for any restore to take effect");
            return Err(Failure::new(Code::Unavailable, reason));
        }
        if let Some(until) = plan.guard_to_set(replay.data()) {
            set_guard(cluster, until)?;
            is_guarded = true;
            follow(cluster, replay, plan, cluster.committed()?)?;
            continue;
        }
        let queued = plan.queued();
        let (sent, repeated) = send_batch(cluster, replay, plan, report, keys_max)?;
        keys_max = if repeated > sent / 2 { keys_max / 2 } else { keys_max * 2 };
        keys_max = keys_max.clamp(BATCH_KEYS_MIN, REQUEST_KEYS_MAX);
        if plan.queued() < queued {
            progressed = Instant::now();
            progress.set((total - plan.queued()) as u64);
        }
    }
    if is_guarded {
        // Otherwise it ends by itself.
        let _ = set_guard(cluster, 0);
    }
    Ok(())
}

/// Returns the number of keys that were sent, and how many of them must be sent again.
fn send_batch(
    cluster: &ClusterSource,
    replay: &mut Replay,
    plan: &mut Plan,
    report: &mut Report<'_>,
    keys_max: usize,
) -> Result<(usize, usize), Failure> {
    let batch = match plan.next_batch(replay.data(), keys_max) {
        Ok(batch) if batch.keys.is_empty() => return Ok((0, 0)),
        Ok(batch) => batch,
        Err(key) => {
            report.add_error(key, "the value is too large for one request".to_owned());
            return Ok((0, 0));
        }
    };
    let outcome: RestoreOutcome = cluster.retry(|client| client.post_bytes("/v1/undo", &batch.body))?;
    follow(cluster, replay, plan, outcome.index)?;
    for failed in outcome.failed {
        if failed.error.starts_with("OOM ") {
            return Err(Failure::new(Code::Refused, anyhow!("{}", failed.error)));
        }
        if let Some(&key) = batch.keys.get(failed.position) {
            plan.fail(key);
            report.add_error(key, failed.error);
        }
    }
    Ok((batch.keys.len(), plan.finish_batch(&batch)))
}

fn set_guard(cluster: &ClusterSource, until: i64) -> Result<(), Failure> {
    let change = json!({ "undo-until": until });
    cluster.retry(|client| client.send::<Done>("PATCH", "/v1/settings", Some(&change)))?;
    Ok(())
}
