//! The input of a diagnosis, as plain values.
//!
//! Nodes exchange [`NodeFacts`] as JSON: unknown fields are ignored, and missing ones have defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use quorate_engine::admin::{ClusterStatus, Durability, NodeStatus, Role};
use quorate_engine::metrics::{Histogram, HotKeys, Incidents, LongCommand, NodeMetrics, Outcomes};
use quorate_engine::take_over::{Rival, TakeOverState};
use quorate_settings::{self as settings, Choice as _, Unit};
use quorate_tls::Reload;
use serde::{Deserialize, Serialize};

use super::trends::Trends;
use crate::{ArchiveStatus, Binds, ServeOptions, TlsAuthClients};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    pub(super) answered_by: u64,
    /// Why the queried node is not ready.
    pub(super) trouble: String,
    /// Whether the queried node is still reading its data, so that its members are unknown.
    pub(super) is_recovering: bool,
    /// The queried node's part in take-overs.
    pub(super) take_over: TakeOverState,
    pub(super) leader: Option<u64>,
    /// Whether the voters are changing. A quorum then needs a majority of both sets, which only the status knows.
    pub(super) is_joint: bool,
    pub(super) has_joint_quorum: bool,
    /// Empty if the queried node is not a member.
    pub(super) members: BTreeMap<u64, Member>,
}

/// One member, as the queried node sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub(super) number: u32,
    pub(super) address: String,
    pub(super) is_voter: bool,
    /// Whether it is a learner until an operator promotes it.
    pub(super) is_unpromoted: bool,
    /// Whether it is a learner in a site without voters, which nobody should promote.
    pub(super) is_standby: bool,
    pub(super) copy_age_ms: u64,
    pub(super) is_reachable: bool,
    /// Why it is unreachable or not ready, if that is known.
    pub(super) trouble: String,
    /// Whether it reports that it cannot serve.
    pub(super) is_unready: bool,
    pub(super) is_draining: bool,
    /// Its version, and the highest feature level that it supports.
    pub(super) version: Option<(String, u32)>,
    pub(super) clock_ahead_ms: Option<i64>,
    /// `None` if it did not send them.
    pub(super) facts: Option<NodeFacts>,
}

/// A node's observations of itself and of its links.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeFacts {
    pub(super) election_ms: u64,
    pub(super) is_lagging: bool,
    pub(super) is_leaderless: bool,
    pub(super) fsync: Latency,
    /// The age of an fsync that has not finished.
    pub(super) fsync_pending_ms: u64,
    pub(super) disk: Disk,
    /// The term, leader and index of the last entry on its disk.
    pub(super) last_entry: Option<(u64, u64, u64)>,
    /// A data file that was deleted or moved.
    pub(super) missing_file: Option<String>,
    /// The members that have applied writes which the cluster has lost, each with its last such entry.
    pub(super) lost_writes: BTreeMap<u64, u64>,
    pub(super) memory: Memory,
    pub(super) is_apply_paused: bool,
    pub(super) certificates: Vec<Certificate>,
    /// The values of [`COMPARED_SETTINGS`].
    pub(super) settings: BTreeMap<String, String>,
    /// Ports that other hosts can use without credentials, each as its setting and addresses.
    pub(super) open_ports: Vec<String>,
    /// The node numbers in its setting `peers`.
    pub(super) listed: BTreeSet<u32>,
    /// Its setting `peers`.
    pub(super) peers: BTreeMap<u32, String>,
    /// For how many seconds it has seen the same members.
    pub(super) members_seconds: u64,
    /// For how many seconds it has seen each learner as one, by node id.
    pub(super) learners: BTreeMap<u64, u64>,
    /// The number in its `voters-file`, or 0.
    pub(super) voters_wanted: u64,
    /// Why the voters cannot be changed to that number, if it knows a reason.
    pub(super) voters_obstacle: String,
    /// By the peer's node id.
    pub(super) round_trips: BTreeMap<u64, Latency>,
    /// Peers with which only small packets pass.
    pub(super) lossy: BTreeSet<u64>,
    /// Peers that have replied to all recent pings, and peers that have replied to none.
    pub(super) reached: BTreeSet<u64>,
    pub(super) unreached: BTreeSet<u64>,
    /// The kinds of incidents that have occurred recently, by name.
    pub(super) incidents: BTreeMap<String, Incidents>,
    pub(super) outcomes: Outcomes,
    /// The classes of commands whose recent latency is high.
    pub(super) slow_classes: Vec<SlowClass>,
    /// `None` unless it is close to its connection limit, or is growing towards it.
    pub(super) connections: Option<Connections>,
    /// Whether its own capacity, not `maxclients`, limits its connections.
    pub(super) is_limited_by_capacity: bool,
    pub(super) hot_keys: HotKeys,
    pub(super) long_command: Option<LongCommand>,
    pub(super) trends: Trends,
    /// What is wrong with each declared file, by the name of its setting.
    pub(super) declared_files: BTreeMap<String, String>,
    /// `maxmemory-policy`.
    pub(super) policy: String,
    /// The names in [`ADVISED_SETTINGS`] whose condition holds.
    pub(super) given: BTreeSet<String>,
    /// What is wrong with the lookup of a peer's name, by node id.
    pub(super) lookups: BTreeMap<u64, String>,
    /// Unsupported commands that clients have sent recently, with their calls since the node started.
    pub(super) unsupported: BTreeMap<String, u64>,
    /// `None` unless it has the setting `archive`.
    pub(super) archive: Option<ArchiveStatus>,
    pub(super) durability: Durability,
    /// The related live clusters that it meets.
    pub(super) rivals: Vec<Rival>,
    /// Cluster time, in milliseconds since the Unix epoch.
    pub(super) time_ms: i64,
    /// The findings that it has logged as raised, and not yet as cleared.
    pub(super) logged: BTreeSet<FindingKey>,
}

/// A finding's id and node.
pub(super) type FindingKey = (String, Option<u64>);

/// A summary of recent latencies.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Latency {
    pub(super) count: u64,
    pub(super) mean_us: u64,
    pub(super) median_us: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SlowClass {
    /// Such as `write`.
    pub(super) name: String,
    pub(super) recent: Latency,
    /// The median of all earlier requests, or 0 without any.
    pub(super) normal_median_us: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connections {
    pub(super) open: u64,
    pub(super) limit: u64,
    /// The hosts and names with the most connections.
    pub(super) sources: Vec<(String, u64)>,
}

/// The data volume. All values are 0 until it has been measured.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Disk {
    pub(super) size: u64,
    pub(super) free: u64,
    /// The space that the next snapshot needs.
    pub(super) reserved: u64,
    pub(super) is_full: bool,
}

/// Memory in bytes. A limit of 0 means that there is none.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    pub(super) used: u64,
    pub(super) limit: u64,
    pub(super) data: u64,
    pub(super) ceiling: u64,
    /// `maxmemory`, unless keys are evicted to stay below it.
    pub(super) maxmemory: u64,
    /// Whether there is an eviction policy.
    pub(super) evicts: bool,
    /// Whether `maxmemory` is set.
    pub(super) has_maxmemory: bool,
    /// The lowest of its limits; `limit` is the one that is closest to being reached.
    pub(super) lowest_limit: u64,
    /// The size up to which the data can grow, under any policy.
    pub(super) data_max: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Certificate {
    pub(super) name: String,
    /// Negative once it has expired.
    pub(super) seconds_left: i64,
}

/// A node setting that is compared between the members.
pub(super) struct ComparedSetting {
    pub(super) name: &'static str,
    /// Whether a difference harms elections or clients. Otherwise it may be intended.
    pub(super) must_match: bool,
    value: fn(&ServeOptions) -> String,
}

const fn compared(
    name: &'static str,
    must_match: bool,
    value: fn(&ServeOptions) -> String,
) -> ComparedSetting {
    ComparedSetting { name, must_match, value }
}

/// Local paths, addresses and sizes differ between hosts by design, and secrets never leave their node.
pub(super) const COMPARED_SETTINGS: &[ComparedSetting] = &[
    compared(settings::HEARTBEAT.name, true, |options| Unit::Millis.format(options.heartbeat_ms)),
    compared(settings::ELECTION.name, true, |options| Unit::Millis.format(options.election_ms)),
    compared(settings::ROLES.name, true, |options| options.roles.name().into()),
    compared(settings::CLUSTER_ENABLED.name, true, |options| options.cluster_enabled.name().into()),
    compared(settings::SENTINEL_NAMES.name, true, |options| {
        Vec::from_iter(options.sentinel_names.iter().map(String::as_str).collect::<BTreeSet<_>>()).join(",")
    }),
    compared(settings::ARCHIVE.name, true, |options| {
        options.archive.clone().unwrap_or_else(|| "unset".into())
    }),
    compared(settings::ARCHIVE_RETENTION.name, true, |options| {
        Unit::Millis.format(options.archive_retention_ms)
    }),
    compared(settings::READ_MODE.name, false, |options| options.read_mode.name().into()),
    compared(settings::STALENESS_MAX.name, false, |options| Unit::Millis.format(options.staleness_ms_max)),
    compared(settings::HOLD_MAX.name, false, |options| Unit::Millis.format(options.hold_ms_max)),
    compared(settings::PEER_TLS.name, false, |options| options.peer_tls.name().into()),
    compared(settings::PROTECTED_MODE.name, false, |options| options.protected_mode.name().into()),
    compared(settings::SENTINEL_AUTH.name, false, |options| options.sentinel_auth.name().into()),
    compared(settings::ADMIN_OPEN.name, false, |options| options.admin_open.name().into()),
    compared(settings::ENABLE_DEBUG_COMMAND.name, false, |options| {
        options.enable_debug_command.name().into()
    }),
];

type IsGiven = fn(&ServeOptions) -> bool;

/// The node settings on which a remedy depends, so that it does not advise what is already the case.
const ADVISED_SETTINGS: &[(&str, IsGiven)] = &[
    (settings::RESTORE_TO.name, |options| options.restore_to.is_some()),
    (settings::RESTORE_CLUSTER.name, |options| options.restore_cluster.is_some()),
    // Only an interval that explains a lag.
    (settings::ARCHIVE_INTERVAL.name, |options| {
        options.archive_interval_ms >= super::table::ARCHIVE_LAG_SECONDS_MAX * 1000 / 2
    }),
];

impl Facts {
    pub(super) fn from_status(status: &ClusterStatus) -> Facts {
        let unpromoted = status.unpromoted();
        let member = |node: &NodeStatus| {
            let report = node.report.as_ref();
            Member {
                number: node.number,
                address: node.addresses.peer.clone(),
                is_voter: node.voter,
                is_unpromoted: unpromoted.contains(&node.id),
                is_reachable: node.alive,
                trouble: report.map_or(&node.trouble, |report| &report.trouble).clone(),
                is_unready: report.is_some_and(|report| !report.ready),
                is_draining: report.is_some_and(|report| report.draining),
                version: report.map(|report| (report.version.clone(), report.feature_level)),
                clock_ahead_ms: node.clock_ahead_ms,
                ..Member::default()
            }
        };
        let members = status.nodes.values().filter(|node| node.role != Role::Outsider);
        Facts {
            answered_by: status.answered_by,
            trouble: status.nodes.get(&status.answered_by).map(|own| member(own).trouble).unwrap_or_default(),
            is_recovering: false,
            take_over: TakeOverState::None,
            leader: status.leader,
            is_joint: status.joint,
            has_joint_quorum: status.quorum,
            members: members.map(|node| (node.id, member(node))).collect(),
        }
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.members.iter().map(|(id, member)| (*id, member)).filter(|(_, member)| member.is_voter)
    }

    pub(super) fn reachable(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.members.iter().map(|(id, member)| (*id, member)).filter(|(_, member)| member.is_reachable)
    }

    pub(super) fn is_reachable(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.is_reachable)
    }

    /// Returns the members that cannot connect to `id`, although it reaches them.
    pub(super) fn blocked_from(&self, id: u64) -> Vec<u64> {
        let Some(own) = self.members.get(&id).and_then(|member| member.facts.as_ref()) else {
            return Vec::new();
        };
        let blocked =
            self.checked().filter(|(peer, node)| node.unreached.contains(&id) && own.reached.contains(peer));
        blocked.map(|(peer, _)| peer).collect()
    }

    /// Returns whether the condition of one of the [`ADVISED_SETTINGS`] holds on any member.
    pub(super) fn is_given(&self, setting: &str) -> bool {
        self.checked().any(|(_, node)| node.given.contains(setting))
    }

    /// The members that sent their facts.
    pub(super) fn checked(&self) -> impl Iterator<Item = (u64, &NodeFacts)> {
        self.reachable().filter_map(|(id, member)| Some((id, member.facts.as_ref()?)))
    }
}

impl Latency {
    pub(super) fn of(histogram: &Histogram) -> Latency {
        let micros = |time: Option<std::time::Duration>| {
            time.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
        };
        Latency {
            count: histogram.count(),
            mean_us: micros(histogram.mean()),
            median_us: micros(histogram.quantile(0.5)),
        }
    }
}

pub(super) fn slow_classes(metrics: &NodeMetrics) -> Vec<SlowClass> {
    let class = |(name, recent): (&String, &Histogram)| {
        let earlier = metrics.latency.commands.get(name)?.since(recent);
        let (recent, normal_median_us) = (Latency::of(recent), Latency::of(&earlier).median_us);
        (recent.median_us >= super::table::LATENCY_MS_MIN * 1000).then(|| SlowClass {
            name: name.clone(),
            recent,
            normal_median_us,
        })
    };
    metrics.recent.commands.iter().filter_map(class).collect()
}

pub(super) fn compared_settings(options: &ServeOptions) -> BTreeMap<String, String> {
    COMPARED_SETTINGS.iter().map(|setting| (setting.name.to_owned(), (setting.value)(options))).collect()
}

pub(super) fn given_settings(options: &ServeOptions) -> BTreeSet<String> {
    ADVISED_SETTINGS
        .iter()
        .filter(|(_, is_given)| is_given(options))
        .map(|(name, _)| (*name).to_owned())
        .collect()
}

/// Returns the certificates of one kind of port.
#[expect(clippy::disallowed_methods, reason = "certificates expire by the wall clock; no data depends on it")]
pub(super) fn certificates(tls: &dyn Reload) -> Vec<Certificate> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = tls.validity();
    let certificate = |(kind, end): (&str, Option<i64>)| {
        Some(Certificate {
            name: format!("{kind} for the {}", tls.name()),
            seconds_left: end?.saturating_sub(now),
        })
    };
    [("certificate", validity.own), ("CA certificate", validity.ca)]
        .into_iter()
        .filter_map(certificate)
        .collect()
}

/// Returns the ports that other hosts can use while the default user has no password. `is_protected` is the cluster
/// setting `protected-mode`. The peer port and the admin port are never open: [`ServeOptions::check`] rejects that.
pub(super) fn ports_without_credentials(options: &ServeOptions, is_protected: bool) -> Vec<String> {
    let rejects_remote_clients = is_protected && options.protected_mode;
    let needs_certificate = options.tls_auth_clients == TlsAuthClients::Yes;
    let ports = [
        (settings::RESP_BIND.name, Some(options.resp_bind.clone()), rejects_remote_clients),
        (settings::TLS_PORT.name, options.tls_bind(), rejects_remote_clients || needs_certificate),
        (settings::SENTINEL_BIND.name, Some(options.sentinel_bind.clone()), false),
        (settings::SENTINEL_TLS_PORT.name, options.sentinel_tls_bind(), needs_certificate),
    ];
    let open = |(name, bind, is_guarded): (&str, Option<String>, bool)| {
        let bind =
            bind.filter(|bind| !is_guarded && Binds::parse(bind).is_ok_and(|binds| binds.is_public()))?;
        Some(format!("{name} {bind}"))
    };
    ports.into_iter().filter_map(open).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_open_if_other_hosts_reach_it_and_nothing_guards_it() {
        type Change = fn(&mut ServeOptions);
        let cases: [(Change, bool, &[&str]); 7] = [
            (|_| (), true, &[]),
            (|_| (), false, &["resp-bind 0.0.0.0:6379"]),
            (|options| options.protected_mode = false, true, &["resp-bind 0.0.0.0:6379"]),
            (|options| options.resp_bind = "127.0.0.1:1 [::1]:1".into(), false, &[]),
            (|options| options.sentinel_bind = "a:1".into(), true, &["sentinel-bind a:1"]),
            (|options| (options.resp_bind, options.tls_port) = (String::new(), "a:1".into()), false, &[]),
            (
                |options| {
                    (options.tls_port, options.tls_auth_clients) = ("1".into(), TlsAuthClients::Optional)
                },
                false,
                &["resp-bind 0.0.0.0:6379", "tls-port 0.0.0.0:1"],
            ),
        ];
        for (row, (change, is_protected, expected)) in cases.into_iter().enumerate() {
            let mut options = ServeOptions::default();
            change(&mut options);
            assert_eq!(ports_without_credentials(&options, is_protected), expected, "row {row}");
        }
    }
}
