//! The node's view of itself and its cluster, for `INFO`, `ROLE` and Sentinel.

use std::sync::atomic::Ordering;

use quorate_commands::settings::SettingId;

use super::Status;
use crate::membership::admin::Role;
use crate::membership::sites;
use crate::session::{MemberFacts, NodeFacts};

const PORT: SettingId = SettingId::of("port");

impl Status {
    pub(crate) fn facts(&self) -> NodeFacts {
        let config = &self.config;
        let uptime = self.lifecycle.uptime();
        let run_id = self.lifecycle.run_id().to_owned();
        let port = self.context.node_settings.number(PORT);
        let resp_port = u16::try_from(port).unwrap_or(0);
        let Some(replication) = self.replication.get() else {
            let show_roles = config.show_roles;
            return NodeFacts { run_id, uptime, resp_port, show_roles, ..NodeFacts::default() };
        };
        let metrics = replication.raft().metrics();
        let leader = metrics.leader.map(|leader| leader.0);
        if let Some(leader) = leader {
            self.last_leader.store(leader, Ordering::Relaxed);
        }
        let last_leader = Some(self.last_leader.load(Ordering::Relaxed)).filter(|&id| id != 0);
        let me = replication.identity().node;
        let site = |id| if id == me { Some(self.config.site.clone()) } else { self.peers.site(id) };
        let members = sites::as_reported(replication.raft().members(), site);
        let index = |id: Option<quorate_raft::LogId>| id.map_or(0, |id| id.index);
        let role = match metrics.role {
            quorate_raft::Role::Leader => Role::Leader,
            quorate_raft::Role::Follower => Role::Follower,
            quorate_raft::Role::Candidate => Role::Candidate,
            quorate_raft::Role::Learner if members.nodes.contains_key(&replication.identity().node) => {
                Role::Learner
            }
            _ => Role::Outsider,
        };
        // Clients must not be sent to another site's standby nodes, nor count on them as replicas.
        let standby = sites::standby(&members);
        let near = members.nodes.iter().filter(|(id, info)| {
            **id == me || !standby.contains(id) || sites::site_of(info) == self.config.site
        });
        let members = near.map(|(id, info)| MemberFacts {
            id: id.0,
            resp: info.resp.clone(),
            sentinel: info.sentinel.clone(),
            voter: members.is_voter(*id),
            alive: *id == replication.identity().node || self.peers.is_replicating(*id),
            closed: *id != replication.identity().node && !self.peers.is_ready(*id),
            durable: metrics.replication.get(id).map(|matched| index(*matched)),
        });
        NodeFacts {
            cluster: replication.identity().cluster,
            node: replication.identity().node.0,
            run_id,
            role: Some(role),
            show_roles: config.show_roles,
            leader,
            last_leader,
            in_touch: replication.has_quorum(),
            term: metrics.term,
            members: members.collect(),
            last_log: metrics.last_log.unwrap_or(0),
            first_log: metrics.purged.map_or(0, |id| id.index + 1),
            log_bytes: metrics.log_bytes,
            committed: index(metrics.committed),
            applied: self.shared.applied(),
            snapshot: index(metrics.snapshot),
            snapshot_unix_seconds: metrics.snapshots.newest_ms / 1000,
            snapshot_running: metrics.snapshots.is_running,
            snapshot_failed: metrics.snapshots.has_failed,
            snapshots: metrics.snapshots.written,
            resp_port,
            uptime,
            config_file: config.config_file.clone(),
            expired_keys: self.shared.expired(),
            evicted_keys: self.shared.evicted(),
        }
    }
}
