//! Findings about disks, memory, CPU, clocks and certificates.

use quorate_commands::MemoryCeiling;
use quorate_engine::metrics::HostPressure;

use super::text::{DELETE_DATA, bytes, join, latency, percent, span, subject};
use super::{forecast_evidence, forecast_severity, latency_limit, slowness};
use crate::doctor::facts::{Certificate, Disk, Facts, Memory, NodeFacts};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::table::{self, Kind};

const MEMORY_PERCENTS: (u64, u64) = (table::MEMORY_WARNING_PERCENT, table::MEMORY_CRITICAL_PERCENT);
const CACHE_MEMORY_PERCENTS: (u64, u64) = (table::CACHE_WARNING_PERCENT, table::CACHE_CRITICAL_PERCENT);
const DATA_PERCENTS: (u64, u64) = (table::DATA_WARNING_PERCENT, table::DATA_CRITICAL_PERCENT);
/// `used_memory`, which `maxmemory` limits, is the size of the data plus this.
pub(in crate::doctor) const USED_MEMORY_BASE_BYTES: u64 = 1 << 20;
/// Cluster time needs 16 hours to lose this lead.
const SLEW_MS_MAX: i64 = 3_600_000;
const DAY_SECONDS: i64 = 86_400;
const CERTIFICATE_WARNING_SECONDS: i64 = table::CERTIFICATE_WARNING_DAYS * DAY_SECONDS;
const CERTIFICATE_CRITICAL_SECONDS: i64 = table::CERTIFICATE_CRITICAL_DAYS * DAY_SECONDS;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings: Vec<_> = facts.checked().flat_map(|(id, node)| of_host(Some(id), node)).collect();
    // All nodes hold the same data. One that is catching up has less.
    let fullest = facts.checked().map(|(_, node)| node.memory).max_by_key(|memory| memory.data);
    findings.extend(fullest.and_then(data_size));
    findings.extend(small_nodes(facts));
    findings.extend(clock_skew(facts));
    findings
}

/// Returns the findings that need only one host's facts. `node` is `None` before the first start.
pub(in crate::doctor) fn of_host(node: Option<u64>, facts: &NodeFacts) -> Vec<Finding> {
    let findings = [
        slow_fsync(node, facts),
        disk_space(node, facts.disk),
        disk_filling(node, facts),
        process_memory(node, facts.memory),
        apply_paused(node, facts),
        throttling(node, facts.trends.host),
        swapping(node, facts.trends.host),
        expiring_certificates(node, &facts.certificates),
    ];
    findings.into_iter().flatten().collect()
}

fn slow_fsync(node: Option<u64>, facts: &NodeFacts) -> Option<Finding> {
    let (severity, evidence) = if facts.fsync_pending_ms > table::FSYNC_PENDING_SECONDS_MAX * 1000 {
        (
            Severity::Critical,
            format!("An fsync has not finished after {}", span(facts.fsync_pending_ms / 1000)),
        )
    } else {
        let (count, mean) = (facts.fsync.count, latency(facts.fsync.mean_us));
        let limit = latency_limit(facts.election_ms);
        (
            slowness(facts.fsync, facts.election_ms)?,
            format!("The last {count} fsyncs took {mean} on average; {limit}"),
        )
    };
    let summary = format!("The disk of {} is too slow for the election timeout.", subject(node));
    Some(Finding::new(Kind::SlowFsync, severity, node, summary).evidence(evidence).remedy(
        "Stop other I/O on the volume, or move `data-dir` to a faster disk. If the disk cannot be faster, raise \
         `election` on all nodes.",
    ))
}

fn disk_space(node: Option<u64>, disk: Disk) -> Option<Finding> {
    let enough = (disk.size / 100 * table::FREE_PERCENT_MIN).min(table::FREE_GIB_ENOUGH << 30);
    let is_low = disk.free < enough.max(disk.reserved);
    let (kind, severity, state) = match (disk.is_full, is_low) {
        (true, _) => (Kind::DiskFull, Severity::Critical, "is full, and the node rejects writes"),
        (false, true) => (Kind::DiskSpaceLow, Severity::Warning, "is running out of space"),
        (false, false) => return None,
    };
    let (free, size) = (bytes(disk.free), bytes(disk.size));
    let mut evidence = format!("{free} of {size} are free ({}%)", percent(disk.free, disk.size));
    if disk.reserved > 0 {
        evidence = format!("{evidence}, and the next snapshot needs {}", bytes(disk.reserved));
    }
    let finding = Finding::new(kind, severity, node, format!("The disk of {} {state}.", subject(node)));
    Some(finding.evidence(evidence).remedy(
        "Grow the volume, or move files that are not in `data-dir` to another one. No restart is needed.",
    ))
}

fn disk_filling(node: Option<u64>, facts: &NodeFacts) -> Option<Finding> {
    let forecast = facts.trends.disk.filter(|_| !facts.disk.is_full)?;
    let summary = format!(
        "At the current growth, the disk of {} is full in {}.",
        subject(node),
        span(forecast.seconds_left)
    );
    Some(
        Finding::new(Kind::DiskFilling, forecast_severity(forecast), node, summary)
            .evidence(format!("Without the log, {}", forecast_evidence(forecast, bytes)))
            .remedy("Find the files outside `data-dir` that grow on the volume and move them elsewhere, or grow the volume."),
    )
}

fn apply_paused(node: Option<u64>, facts: &NodeFacts) -> Option<Finding> {
    facts.is_apply_paused.then(|| {
        let summary = format!("Writes on {} wait for memory.", subject(node));
        Finding::new(Kind::ApplyPaused, Severity::Warning, node, summary)
            .evidence("It is at its memory limit until a snapshot or an RDB file is written, or memory is compacted")
            .remedy("Check the disks of `data-dir` and `rdb-file`. Lower `maxmemory`, or give the node more memory.")
    })
}

fn throttling(node: Option<u64>, host: HostPressure) -> Option<Finding> {
    let share = percent(host.throttled_periods, host.cpu_periods);
    (host.throttled_periods >= table::THROTTLED_PERIODS_MIN && share >= table::THROTTLED_PERCENT_MIN).then(
        || {
            Finding::new(
                Kind::CpuThrottled,
                Severity::Warning,
                node,
                format!("A CPU quota throttles {}.", subject(node)),
            )
            .evidence(format!(
                "Its cgroup was throttled in {} of the last {} periods ({share}%)",
                host.throttled_periods, host.cpu_periods
            ))
            .remedy("Raise or remove the CPU limit of the container, or `CPUQuota` of the service.")
        },
    )
}

fn swapping(node: Option<u64>, host: HostPressure) -> Option<Finding> {
    (host.swapped_bytes > 0 && host.major_faults >= table::MAJOR_FAULTS_MIN).then(|| {
        Finding::new(
            Kind::Swapping,
            Severity::Warning,
            node,
            format!("The memory of {} is swapped.", subject(node)),
        )
        .evidence(format!(
            "{} are in swap, and {} pages were read from disk within {} s",
            bytes(host.swapped_bytes),
            host.major_faults,
            table::RECENT_SECONDS
        ))
        .remedy("Free memory on the host or add some, and then turn swap off for the node.")
    })
}

/// Returns the severity of using `used` of `limit`, given the percentages for a warning and for a critical finding.
fn fill_level(used: u64, limit: u64, (warning, critical): (u64, u64)) -> Option<Severity> {
    let percent = percent(used, limit);
    (limit > 0 && percent >= warning).then_some(if percent >= critical {
        Severity::Critical
    } else {
        Severity::Warning
    })
}

fn process_memory(
    node: Option<u64>,
    Memory { used, limit, evicts, has_maxmemory, .. }: Memory,
) -> Option<Finding> {
    let severity = fill_level(used, limit, if evicts { CACHE_MEMORY_PERCENTS } else { MEMORY_PERCENTS })?;
    let summary = format!("The memory usage of {} is close to its limit.", subject(node));
    let evidence = format!(
        "{} of {} are in use ({}%). Unless a quorum of the voters is below {}%, data is evicted or writes get -OOM",
        bytes(used),
        bytes(limit),
        percent(used, limit),
        MEMORY_PERCENTS.1
    );
    let limit = if has_maxmemory { "lower" } else { "set" };
    let remedy = format!(
        "`INFO memory` shows what uses it. Give the node more memory, {limit} `maxmemory`, or {DELETE_DATA}."
    );
    Some(Finding::new(Kind::MemoryHigh, severity, node, summary).evidence(evidence).remedy(remedy))
}

fn data_size(memory: Memory) -> Option<Finding> {
    let limits = [
        ("the memory ceiling", memory.data, memory.ceiling, "Give every voter more memory"),
        (
            "`maxmemory`",
            memory.data.saturating_add(USED_MEMORY_BASE_BYTES),
            memory.maxmemory,
            "Raise `maxmemory`",
        ),
    ];
    let limits = limits.into_iter().filter(|(_, _, limit, _)| *limit > 0);
    let (name, used, limit, remedy) = limits.max_by_key(|(_, used, limit, _)| percent(*used, *limit))?;
    let severity = fill_level(used, limit, DATA_PERCENTS)?;
    let state = if severity == Severity::Critical { "has reached" } else { "is close to" };
    let evidence = format!(
        "The data takes {} of {} ({}%). At 100%, commands that add data get -OOM",
        bytes(used),
        bytes(limit),
        percent(used, limit)
    );
    let finding = Finding::new(Kind::MemoryHigh, severity, None, format!("The data {state} {name}."));
    let remedy = format!("{remedy}, or {DELETE_DATA}. For a cache, set `maxmemory-policy` to evict keys.");
    Some(finding.evidence(evidence).remedy(remedy))
}

/// The ceiling follows a quorum of the voters, so that one mistyped limit evicts nothing. A smaller node is killed.
fn small_nodes(facts: &Facts) -> Vec<Finding> {
    let largest =
        |pick: fn(&Memory) -> u64| facts.checked().map(|(_, node)| pick(&node.memory)).max().unwrap_or(0);
    let (data, data_max) = (largest(|memory| memory.data), largest(|memory| memory.data_max));
    let finding = |(id, node): (u64, &NodeFacts)| {
        let limit = Some(node.memory.lowest_limit).filter(|limit| *limit > 0)?;
        let fits = MemoryCeiling::of_limit(limit) as u64;
        if percent(data_max, fits) <= 100 + table::OVERSIZE_PERCENT_MAX {
            return None;
        }
        let mut remedy =
            format!("Give node {id} as much memory as the others, or correct its `process-memory-max`.");
        // A lower `maxmemory` must not evict data or reject writes at once.
        if data.saturating_add(USED_MEMORY_BASE_BYTES) < fits >> 20 << 20 {
            remedy = format!(
                "{remedy} Otherwise limit the data with `quorate cluster set maxmemory {}mb`.",
                fits >> 20
            );
        }
        let summary = format!("Node {id} has too little memory for the data that the cluster accepts.");
        let evidence = format!(
            "Its limit of {} holds {} of data. The data takes {} and may grow to {}, so the node would be killed",
            bytes(limit),
            bytes(fits),
            bytes(data),
            bytes(data_max)
        );
        Some(
            Finding::new(Kind::NodeTooSmall, Severity::Warning, Some(id), summary)
                .evidence(evidence)
                .remedy(remedy),
        )
    };
    facts.checked().filter_map(finding).collect()
}

fn expiring_certificates(node: Option<u64>, certificates: &[Certificate]) -> Option<Finding> {
    let expiring = || certificates.iter().filter(|one| one.seconds_left < CERTIFICATE_WARNING_SECONDS);
    let earliest = expiring().map(|one| one.seconds_left).min()?;
    let severity =
        if earliest < CERTIFICATE_CRITICAL_SECONDS { Severity::Critical } else { Severity::Warning };
    let state = if earliest < 0 { "has expired" } else { "is about to expire" };
    let describe = |Certificate { name, seconds_left }: &Certificate| match span(seconds_left.unsigned_abs())
    {
        time if *seconds_left < 0 => format!("The {name} expired {time} ago"),
        time => format!("The {name} expires in {time}"),
    };
    let summary = format!("A TLS certificate of {} {state}.", subject(node));
    Some(
        Finding::new(Kind::CertificateExpiring, severity, node, summary)
            .evidence(join(expiring().map(describe), ". "))
            .remedy(
                "Run `quorate init --renew` and the commands that it prints, or replace the certificate and key \
                 files. A running node reloads them without a restart.",
            ),
    )
}

fn clock_skew(facts: &Facts) -> Vec<Finding> {
    let clocks: Vec<_> =
        facts.reachable().filter_map(|(id, member)| Some((id, member.clock_ahead_ms?))).collect();
    let skewed: Vec<_> = clocks
        .iter()
        .filter(|(_, ahead_ms)| ahead_ms.unsigned_abs() > table::CLOCK_SKEW_SECONDS_MAX * 1000)
        .collect();
    let describe = |(id, ahead_ms): &(u64, i64)| {
        let direction = if *ahead_ms > 0 { "ahead of" } else { "behind" };
        format!(
            "The clock of node {id} is {:.1} s {direction} cluster time",
            ahead_ms.unsigned_abs() as f64 / 1e3
        )
    };
    if !clocks.is_empty() && clocks.iter().all(|(_, ahead_ms)| *ahead_ms < -SLEW_MS_MAX) {
        let finding = Finding::new(
            Kind::ClockSkew,
            Severity::Warning,
            None,
            "Cluster time is far ahead of all clocks.",
        );
        // A cluster from a backup file would be a stranger in its archive.
        let reset = match super::archive::status(facts).and_then(|(status, _)| status.location.as_ref()) {
            Some(archive) => format!("and restore the cluster with `quorate restore {} --reset-time`", quorate_settings::shell_word(archive)),
            None => "run `quorate backup FILE`, and restore the cluster with `quorate restore FILE --stage --reset-time`"
                .to_owned(),
        };
        return vec![finding.evidence(join(clocks.iter().map(describe), ". ")).remedy(format!(
            "Check NTP on all hosts. If their clocks are right, cluster time corrects itself by only one minute every \
             16 minutes. To reset it, stop the clients, {reset}."
        ))];
    }
    // Cluster time follows a majority of the clocks, so it may be the one that is wrong.
    let restart = match skewed.iter().all(|(_, ahead_ms)| *ahead_ms > 0) {
        true => {
            " To correct it at once, stop all nodes and start them again; keys then expire that much earlier."
        }
        false => "",
    };
    let majority_remedy = format!(
        "Check NTP on all hosts. If their clocks are right, cluster time corrects itself by one minute every 16 \
         minutes.{restart}"
    );
    if skewed.len() > 1 && skewed.len() == clocks.len() {
        let finding =
            Finding::new(Kind::ClockSkew, Severity::Warning, None, "All clocks differ from cluster time.");
        return vec![finding.evidence(join(clocks.iter().map(describe), ". ")).remedy(majority_remedy)];
    }
    let is_majority = 2 * skewed.len() > clocks.len();
    let finding = |clock: &(u64, i64)| {
        let (verdict, remedy) = match is_majority {
            true => ("differs from cluster time", majority_remedy.as_str()),
            false => {
                ("is wrong", "Correct the host's clock, and run NTP on all hosts. No restart is needed.")
            }
        };
        let summary = format!("The clock of node {} {verdict}.", clock.0);
        Finding::new(Kind::ClockSkew, Severity::Warning, Some(clock.0), summary)
            .evidence(describe(clock))
            .remedy(remedy)
    };
    skewed.into_iter().map(finding).collect()
}
