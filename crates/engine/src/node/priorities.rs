//! The members' leader priorities, for the cluster status.

use std::collections::BTreeMap;

use crate::node::Node;

impl Node {
    /// Returns the last reported `leader-priority` of each member, by id. Members with the default, 0, are omitted.
    pub fn leader_priorities(&self) -> BTreeMap<u64, u64> {
        let Some(running) = self.inner.running.get() else { return BTreeMap::new() };
        let members = running.raft.members();
        let priorities = members.nodes.keys().map(|id| (id.0, running.cluster.priority_of(*id)));
        priorities.filter(|(_, priority)| *priority > 0).collect()
    }
}
