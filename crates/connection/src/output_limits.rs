//! Enforces `client-output-buffer-limit` on a connection's unwritten output.

use std::future;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_engine::session::{ConnectedClient, OUTPUT_BYTES_UNCOUNTED, ServerContext, Tunables};

use crate::connection::End;
use crate::output::Output;

/// Publishes the size of the client's unwritten output.
pub(crate) fn publish_output_size(client: &ConnectedClient, context: &ServerContext, output: &Output) {
    let bytes = output.bytes();
    let before = client.output_bytes.swap(bytes, Relaxed);
    client.output_pieces.store(output.chunk_count(), Relaxed);
    context.change_output_bytes(before, bytes);
}

/// Enforces the hard limit of `client-output-buffer-limit`.
pub(crate) fn check_output(
    client: &ConnectedClient,
    tunables: &Tunables,
    output: &Output,
) -> Result<(), End> {
    let bytes = output.bytes();
    if tunables.output_limits.are_exceeded(client, bytes) {
        // Filters in `log-level` name this target.
        tracing::warn!(target: "quorate_server::resp::output_limits", client = %client.origin.addr, bytes, "closing a client that exceeded client-output-buffer-limit");
        return Err(over_output_limit(client));
    }
    Ok(())
}

pub(crate) fn over_output_limit(client: &ConnectedClient) -> End {
    client.note_output_limit_exceeded();
    End::Killed
}

/// Records since when the output and the queued pushes have exceeded the soft limit.
pub(crate) fn track_soft_limit(since: &mut Option<Instant>, client: &ConnectedClient, tunables: &Tunables) {
    let limit = tunables.output_limits.of(client);
    let soft_bytes = usize::try_from(limit.soft_bytes).unwrap_or(0);
    if soft_bytes == 0 || client.unread_bytes().saturating_sub(OUTPUT_BYTES_UNCOUNTED) <= soft_bytes {
        *since = None;
    } else if since.is_none() {
        *since = Some(Instant::now());
    }
}

/// Returns how long the output may exceed the soft limit.
pub(crate) fn soft_limit_duration(client: &ConnectedClient, tunables: &Tunables) -> Duration {
    let seconds = tunables.output_limits.of(client).soft_seconds;
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0).min(u64::from(u32::MAX)))
}

/// Resolves when the output has exceeded the soft limit for too long.
pub(crate) async fn soft_limit_expired(
    since: Option<Instant>,
    client: &ConnectedClient,
    tunables: &Tunables,
) {
    match since {
        Some(since) => tokio::time::sleep_until((since + soft_limit_duration(client, tunables)).into()).await,
        None => future::pending().await,
    }
}
