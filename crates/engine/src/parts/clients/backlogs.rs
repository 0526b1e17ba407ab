//! The backlogs of consumer groups, for `quorate doctor`.

use quorate_keyspace::Keyspace;

use super::Clients;
use crate::metrics::{GroupBacklog, HotKey};

/// The most consumer groups of one stream that are examined.
const CONSUMER_GROUPS_MAX: usize = 32;

impl Clients {
    pub(crate) async fn group_backlogs(&self) -> Vec<GroupBacklog> {
        let mut backlogs = Vec::new();
        for (db, name) in self.context.key_sampler.streams() {
            let of_stream = |keyspace: &Keyspace| {
                let stream = keyspace.db(db).stored(&name)?.value().as_stream()?;
                let groups = stream.groups().take(CONSUMER_GROUPS_MAX).filter_map(|group| {
                    let oldest = group.pending_from(quorate_keyspace::StreamId::MIN).next()?.id;
                    Some(GroupBacklog {
                        db: db.as_u8(),
                        stream: name.clone(),
                        group: truncated(group.name()),
                        pending: group.pending_len() as u64,
                        oldest: (oldest.ms, oldest.seq),
                        consumer: truncated(&group.last_pending()?.consumer),
                    })
                });
                Some(Vec::from_iter(groups))
            };
            let found = self.shared.read_async(|replicated| of_stream(&replicated.state.keyspace)).await;
            backlogs.extend(found.into_iter().flatten());
        }
        backlogs
    }
}

fn truncated(name: &[u8]) -> Vec<u8> {
    name[..name.len().min(HotKey::NAME_BYTES_MAX)].to_vec()
}
