//! Sentinel's Pub/Sub events, derived from the difference between two views.
//!
//! Invariants: messages have Sentinel's format and order. `+switch-master` is sent for every master name, after the
//! events that led to it.

use std::sync::Arc;

use super::view::{Member, View};

/// A message to the subscribers of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) channel: &'static str,
    pub(super) text: Arc<str>,
}

/// Returns the events for the change from `old` to `new`, for each master name.
pub(super) fn between(old: &View, new: &View, names: &[String]) -> Vec<Event> {
    let mut changes = Changes { events: Vec::new() };
    for name in names {
        changes.of_health(old, new, name);
    }
    if old.epoch != new.epoch && new.leader.is_some() && old.epoch > 0 {
        changes.push("+new-epoch", new.epoch.to_string());
    }
    for name in names {
        changes.of_master(old, new, name);
        changes.of_members(old, new, name);
    }
    changes.events
}

struct Changes {
    events: Vec<Event>,
}

impl Changes {
    fn push(&mut self, channel: &'static str, text: String) {
        self.events.push(Event { channel, text: text.into() });
    }

    /// Reports a master that went down or came back.
    fn of_health(&mut self, old: &View, new: &View, name: &str) {
        let Some(master) = old.master().or(new.master()) else { return };
        let master = describe_master(name, master);
        match (old.is_down, new.is_down) {
            (false, true) => {
                self.push("+sdown", master.clone());
                self.push("+odown", format!("{master} #quorum {}/{}", new.quorum(), new.quorum()));
            }
            (true, false) => {
                self.push("-sdown", master.clone());
                self.push("-odown", master);
            }
            _ => {}
        }
    }

    fn of_master(&mut self, old: &View, new: &View, name: &str) {
        let (Some(before), Some(after)) = (old.master(), new.master()) else { return };
        if before.address == after.address {
            return;
        }
        let (was, is) = (describe_master(name, before), describe_replica(name, before, after));
        self.push("+try-failover", was.clone());
        self.push("+elected-leader", was.clone());
        self.push("+selected-slave", is.clone());
        self.push("+promoted-slave", is);
        self.push("+failover-end", was);
        let (old, new_address) = (&before.address, &after.address);
        let switch = format!("{name} {} {} {} {}", old.host, old.port, new_address.host, new_address.port);
        self.push("+switch-master", switch);
        for replica in new.replicas() {
            self.push("+slave", describe_replica(name, after, replica));
        }
    }

    /// Reports nodes that were added, or became unavailable or available.
    fn of_members(&mut self, old: &View, new: &View, name: &str) {
        let Some(master) = new.master() else { return };
        if old.members.is_empty() {
            return;
        }
        for replica in new.replicas() {
            match old.member(replica.id) {
                None => self.push("+slave", describe_replica(name, master, replica)),
                Some(before) if before.accepts_clients != replica.accepts_clients => {
                    let channel = if replica.accepts_clients { "-sdown" } else { "+sdown" };
                    self.push(channel, describe_replica(name, master, replica));
                }
                Some(_) => {}
            }
        }
        for (member, address) in new.sentinels() {
            if old.member(member.id).is_none_or(|before| before.sentinel.is_none()) {
                let id = new.sentinel_id(member.id);
                let of = &master.address;
                let text = format!(
                    "sentinel {id} {} {} @ {name} {} {}",
                    address.host, address.port, of.host, of.port
                );
                self.push("+sentinel", text);
            }
        }
    }
}

fn describe_master(name: &str, master: &Member) -> String {
    format!("master {name} {} {}", master.address.host, master.address.port)
}

fn describe_replica(name: &str, master: &Member, replica: &Member) -> String {
    let (own, of) = (&replica.address, &master.address);
    format!("slave {0}:{1} {0} {1} @ {name} {2} {3}", own.host, own.port, of.host, of.port)
}

#[cfg(test)]
mod tests {
    use quorate_engine::session::{Admission, NodeFacts};

    use super::super::view::tests::facts;
    use super::*;
    use crate::Roles;

    fn view(facts: &NodeFacts, roles: Roles, last: Option<u64>) -> View {
        View::of(facts, Admission::Open, false, roles, last)
    }

    fn lines(old: &View, new: &View) -> Vec<String> {
        let events = between(old, new, &["hsts".to_owned()]);
        events.iter().map(|event| format!("{} {}", event.channel, event.text)).collect()
    }

    #[test]
    fn a_new_leader_is_a_failover_where_the_leader_is_the_master() {
        let old = facts();
        let new = NodeFacts { leader: Some(3), term: 8, ..old.clone() };
        let roles = Roles::Leader;
        let (old, new) = (view(&old, roles, None), view(&new, roles, Some(1)));
        assert_eq!(
            lines(&old, &new),
            [
                "+new-epoch 8",
                "+try-failover master hsts 10.0.0.1 6379",
                "+elected-leader master hsts 10.0.0.1 6379",
                "+selected-slave slave 10.0.0.3:6379 10.0.0.3 6379 @ hsts 10.0.0.1 6379",
                "+promoted-slave slave 10.0.0.3:6379 10.0.0.3 6379 @ hsts 10.0.0.1 6379",
                "+failover-end master hsts 10.0.0.1 6379",
                "+switch-master hsts 10.0.0.1 6379 10.0.0.3 6379",
                "+slave slave 10.0.0.1:6379 10.0.0.1 6379 @ hsts 10.0.0.3 6379",
                "+slave slave 10.0.0.2:6379 10.0.0.2 6379 @ hsts 10.0.0.3 6379",
            ]
        );
        assert_eq!(lines(&new, &new), Vec::<String>::new());
    }

    #[test]
    fn a_new_leader_switches_nothing_where_every_node_is_the_master() {
        let old = facts();
        let new = NodeFacts { leader: Some(3), term: 8, ..old.clone() };
        let [old, new] = [old, new].map(|facts| view(&facts, Roles::Any, None));
        assert_eq!(lines(&old, &new), ["+new-epoch 8"]);
    }

    #[test]
    fn a_node_without_a_leader_reports_that_it_is_down_and_up_again() {
        let mut lost = NodeFacts { leader: None, ..facts() };
        lost.members.iter_mut().for_each(|member| member.alive = false);
        let up = view(&lost, Roles::Any, None);
        let down = View::of(&lost, Admission::Open, true, Roles::Any, None);
        let master = "master hsts 10.0.0.2 6379";
        assert_eq!(lines(&up, &down), [format!("+sdown {master}"), format!("+odown {master} #quorum 2/2")]);
        assert_eq!(lines(&down, &up), [format!("-sdown {master}"), format!("-odown {master}")]);
    }

    #[test]
    fn nodes_join_and_become_unreachable() {
        let three = facts();
        let mut two = three.clone();
        two.members.pop();
        let mut unreachable = three.clone();
        unreachable.members[2].alive = false;
        let mut starting = three.clone();
        starting.members[2].closed = true;
        let [two, three, unreachable, starting] =
            [two, three, unreachable, starting].map(|f| view(&f, Roles::Any, None));
        let replica = "slave 10.0.0.3:6379 10.0.0.3 6379 @ hsts 10.0.0.2 6379";
        let id = three.sentinel_id(3);
        assert_eq!(
            lines(&two, &three),
            [
                format!("+slave {replica}"),
                format!("+sentinel sentinel {id} 10.0.0.3 26379 @ hsts 10.0.0.2 6379")
            ]
        );
        assert_eq!(lines(&three, &unreachable), [format!("+sdown {replica}")]);
        assert_eq!(lines(&unreachable, &starting), [""; 0], "alive, and of no use to clients yet");
        assert_eq!(lines(&starting, &three), [format!("-sdown {replica}")]);
    }
}
