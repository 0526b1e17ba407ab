//! Undo's conditional writes.
//!
//! Each key is an ordinary transaction with one watched key and one `RESTORE`. So every version can apply it, and a
//! changed key holds up no other.

use futures_util::future::join_all;
use quorate_commands::lookup;
use quorate_keyspace::{DbIndex, Version};
use quorate_recovery::undo::{KeyRestore, RestoreOutcome};
use quorate_resp::{Protocol, Request};

use crate::membership::admin::{Refusal, RefusalKind};
use crate::node::Node;
use crate::requests::group::{Failure, Queued, Slot, Style, Transaction, Watched};
use crate::session::Backend;

/// The most keys in one log entry, so that other clients' requests do not wait long for it.
const GROUP_KEYS_MAX: usize = 1024;

const MEMORY_PRESSURE: &str = "OOM the cluster's hosts are nearly out of memory";

/// Returns one transaction for each key.
fn transactions(restores: &[KeyRestore]) -> Vec<Slot> {
    let [exec, restore] =
        ["EXEC", "RESTORE"].map(|name| lookup(name.as_bytes()).expect("the command is in the command table"));
    let style = Style { protocol: Protocol::Resp2, silent: false };
    let transaction = |KeyRestore { db, key, version, expires_ms, payload }: &KeyRestore| {
        let db = DbIndex::new((*db).into()).expect("every byte is a database index");
        let watched = version.map(|version| Watched { db, key: key.clone(), version: Version(version) });
        let expires = expires_ms.to_string();
        let args: [&[u8]; 6] = [b"RESTORE", key, expires.as_bytes(), payload, b"REPLACE", b"ABSTTL"];
        let request = Request::from_args(args);
        Slot::Transaction(Box::new(Transaction {
            command: exec,
            watched: watched.into_iter().collect(),
            commands: vec![Queued { db, command: restore, request, protocol: style.protocol }],
            elements: 1,
            style,
        }))
    };
    restores.iter().map(transaction).collect()
}

impl Node {
    /// Restores each key that still has its version. The usual memory limits apply.
    ///
    /// # Errors
    /// There is no leader, or the outcome is unknown. Some of the keys may have been restored.
    pub async fn restore_keys(&self, restores: Vec<KeyRestore>) -> Result<RestoreOutcome, Refusal> {
        let mut outcome = RestoreOutcome::default();
        let bytes = restores.iter().map(|restore| restore.key.len() + restore.payload.len()).sum();
        if !self.context().memory.fits_log(bytes) {
            (0..restores.len()).for_each(|position| outcome.fail(position, MEMORY_PRESSURE.into()));
        } else {
            let groups = restores.chunks(GROUP_KEYS_MAX).map(|keys| self.write(transactions(keys).into()));
            let groups: Vec<_> = groups.collect();
            for (group, replies) in join_all(groups).await.into_iter().enumerate() {
                outcome.count(group * GROUP_KEYS_MAX, &replies.map_err(refusal)?);
            }
        }
        outcome.index = self.applied();
        Ok(outcome)
    }
}

fn refusal(failure: Failure) -> Refusal {
    let kind = match failure {
        Failure::Refused(_) => RefusalKind::Unavailable,
        Failure::Unknown => RefusalKind::Timeout,
    };
    Refusal { kind, detail: format!("cannot restore the keys: {failure}") }
}

#[cfg(test)]
mod tests;
