//! The operator's actions in a service run, and the checks that the cluster has followed them.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::Value;

use super::store::Health;
use super::{SETTING, SETTINGS_FILE, Site, VOTERS_FILE, settings};
use crate::plan::{Death, Fault, Planned, Victim};
use crate::run::Run;
use crate::world::{Seeds, between};

/// The value that the operator declares last.
const LAST_VALUE: u64 = 77;

/// Something that the operator does, or that happens to the services' outside world. It ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// `voters-file` is lowered for a while. If `stops_surplus`, the other nodes are down until they are removed.
    Scale {
        voters: u32,
        stops_surplus: bool,
        length: Duration,
    },
    /// A new settings file is distributed.
    Declare {
        value: u64,
    },
    /// One host's settings file is invalid for a while.
    Mistype {
        number: u32,
        length: Duration,
    },
    /// A further host runs for a while, with a copy of this node's configuration and an empty disk.
    CopyHost {
        number: u32,
        length: Duration,
    },
    /// The archive's store is unhealthy.
    Store {
        health: Health,
        length: Duration,
    },

    // The steps of the above.
    Voters {
        number: u32,
        voters: u32,
    },
    Settings {
        number: u32,
        value: u64,
    },
    StoreRecovers,
    CopyStops,
}

impl Run {
    pub(super) fn site(&self) -> &Arc<Site> {
        self.site.as_ref().expect("this is a service run")
    }

    /// Adds actions to the plan of a service run.
    pub(crate) fn add_actions(&self, plan: &mut Vec<Planned>) {
        let Some(Site { seeds, .. }) = self.site.as_deref() else { return };
        // A node that loses data must be a minority, and so must the node with the wrong clock.
        let is_data_safe =
            self.memory_level.is_none() && !plan.iter().any(|planned| planned.fault.loses_data());
        let mut fewer = match self.nodes {
            5 => Some(3),
            _ => (self.skewed_node != 1).then_some(1),
        }
        .filter(|_| is_data_safe);
        let mut may_copy = true;
        for _ in 0..1 + seeds.below(4) {
            let (number, length) = (seeds.node(self.nodes), between(seeds, 200, 5_000));
            let action = match seeds.below(6) {
                0 | 1 if let Some(voters) = fewer.take() => {
                    let stops_surplus = seeds.below(3) == 0;
                    let length = if stops_surplus { between(seeds, 17_000, 22_000) } else { length };
                    Action::Scale { voters, stops_surplus, length }
                }
                0..=2 => Action::Store { health: unhealthy(seeds), length },
                3 => Action::Declare { value: 101 + seeds.below(100) },
                4 if std::mem::take(&mut may_copy) => Action::CopyHost { number, length: 2 * length },
                _ => Action::Mistype { number, length },
            };
            let planned =
                Planned { after: between(seeds, 0, 1_000), meets_election: false, fault: Fault::Act(action) };
            plan.insert(seeds.below(plan.len() as u64 + 1) as usize, planned);
        }
    }

    pub(crate) fn act(&mut self, action: Action) {
        let site = self.site().clone();
        // A file reaches each host at another moment.
        let delay = || between(&site.seeds, 0, 1_500);
        match action {
            Action::Scale { voters, stops_surplus, length } => {
                for number in 1..=self.nodes {
                    let lowered = delay();
                    self.then(lowered, Fault::Act(Action::Voters { number, voters }));
                    self.then(lowered + length, Fault::Act(Action::Voters { number, voters: self.nodes }));
                    if stops_surplus && number > voters {
                        let (after, victim) = (between(&site.seeds, 0, 5_000), Victim::Node(number));
                        self.then(after, Fault::Crash { victim, death: Death::Kill, down: length - after });
                    }
                }
            }
            Action::Declare { value } => {
                (1..=self.nodes)
                    .for_each(|number| self.then(delay(), Fault::Act(Action::Settings { number, value })));
            }
            Action::Mistype { number, length } => {
                site.write(number, SETTINGS_FILE, &format!("{SETTING} many\n"));
                self.then(length, Fault::Act(Action::Settings { number, value: 100 }));
            }
            Action::CopyHost { number, length } => {
                self.start_copy(number);
                self.then(length, Fault::Act(Action::CopyStops));
            }
            Action::CopyStops => self.stop_copy(),
            Action::Store { health, length } => {
                *site.store.health.lock() = health;
                self.then(length, Fault::Act(Action::StoreRecovers));
            }
            Action::Voters { number, voters } => site.write(number, VOTERS_FILE, &voters.to_string()),
            Action::Settings { number, value } => site.write(number, SETTINGS_FILE, &settings(value)),
            Action::StoreRecovers => *site.store.health.lock() = Health::Healthy,
        }
    }

    /// Checks that every service has done its work, and then that the cluster survives a disaster.
    pub(crate) fn check_services(&mut self) -> Result<(), String> {
        let Some(site) = self.site.clone() else { return Ok(()) };
        site.write_all(SETTINGS_FILE, &settings(LAST_VALUE));
        self.poll_node("the cluster has the declared setting", |services| async move {
            let reply = services.node().execute(&["CONFIG", "GET", SETTING]).await.ok()?;
            let Value::Map(pairs) = reply else { return None };
            (pairs.first()?.1 == Value::Bulk(LAST_VALUE.to_string().into())).then_some(())
        })?;
        self.wait_for_voters()?;
        self.check_archive()?;
        self.poll_node("the doctor finds no fault of availability", |services| async move {
            let findings = services.diagnose().await.findings;
            let is_unavailable =
                |id: &str| ["no-quorum", "no-leader", "node-unreachable", "archive-failing"].contains(&id);
            (!findings.iter().any(|finding| is_unavailable(&finding.id))).then_some(())
        })?;
        self.survive_disaster()
    }

    /// Repeats a query on a node until it has a result.
    pub(super) fn poll_node<T: Send + 'static, F: Future<Output = Option<T>> + Send>(
        &mut self,
        what: &str,
        query: impl Fn(Arc<quorate_server::services::Services>) -> F + Send + 'static,
    ) -> Result<T, String> {
        let running =
            self.hosts.iter().rev().find_map(|(number, host)| Some((*number, host.services.lock().clone()?)));
        let (number, services) = running.ok_or("no node runs")?;
        self.complete(what, number, async move {
            loop {
                if let Some(value) = query(services.clone()).await {
                    return value;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        })
    }
}

pub(super) fn unhealthy(seeds: &Seeds) -> Health {
    seeds.pick(&[Health::Down, Health::Slow, Health::LosingReplies, Health::Lying])
}
