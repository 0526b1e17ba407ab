//! The replies of `SLOWLOG`, `LATENCY` and `MEMORY`, except `MEMORY USAGE`, which is a data command.
//!
//! For data that Quorate does not collect, the reply is that of a Redis that has collected none.

use std::sync::atomic::Ordering::Relaxed;

use quorate_commands::{Args, Error, State};
use quorate_resp::Reply;

use super::backend::Backend;
use super::stats::CommandStats;
use super::{Session, latency, signed};

pub(super) const MEMORY_DOCTOR: &str =
    "Sam, I have no memory problems to report. See INFO memory for details.\n";

impl<B: Backend> Session<B> {
    pub(super) fn slowlog_reset(&mut self) {
        self.backend.context().slowlog.reset();
        self.output.reply.ok();
    }

    pub(super) fn latency_doctor(&mut self) {
        let report =
            latency::report(&self.backend.context().latency_monitor.all(), self.tunables.latency_threshold);
        self.output.reply.verbatim("txt", report.as_bytes());
    }

    pub(super) fn latency_graph(&mut self, args: Args<'_>) -> Result<(), Error> {
        let Some((event, series)) = self.backend.context().latency_monitor.series(&args[2]) else {
            let event = String::from_utf8_lossy(&args[2]);
            return Err(Error::text(format!("ERR No samples available for event '{event}'")));
        };
        self.output.reply.verbatim("txt", series.graph(event).as_bytes());
        Ok(())
    }

    pub(super) fn latency_reset(&mut self, args: Args<'_>) {
        let removed = self.backend.context().latency_monitor.reset(args.from(2));
        self.output.reply.count(removed);
    }

    pub(super) fn slowlog_get(&mut self, args: Args<'_>) -> Result<(), Error> {
        let count = match args.get(2) {
            None => 10,
            Some(text) => quorate_resp::parse_i64(text)
                .filter(|&count| count >= -1)
                .ok_or_else(|| Error::text("ERR count should be greater than or equal to -1"))?,
        };
        let entries = self.backend.context().slowlog.newest(usize::try_from(count).unwrap_or(usize::MAX));
        let reply = &mut self.output.reply;
        reply.array(entries.len());
        for entry in entries {
            reply.array(6);
            for number in [entry.id, entry.unix_seconds, entry.micros] {
                reply.integer(signed(number));
            }
            reply.array(entry.args.len());
            entry.args.iter().for_each(|arg| reply.bulk(arg));
            reply.bulk(entry.addr.as_bytes());
            reply.bulk(entry.name.as_bytes());
        }
        Ok(())
    }

    pub(super) fn latency_history(&mut self, event: &[u8]) {
        let found = self.backend.context().latency_monitor.series(event);
        let samples: Vec<_> = found.iter().flat_map(|(_, series)| series.samples()).collect();
        self.output.reply.array(samples.len());
        for sample in samples {
            self.output.reply.array(2);
            self.output.reply.integer(signed(sample.unix_seconds));
            self.output.reply.integer(signed(sample.millis));
        }
    }

    pub(super) fn latency_latest(&mut self) {
        let events = self.backend.context().latency_monitor.all();
        self.output.reply.array(events.len());
        for (event, series) in events {
            let latest = series.latest();
            self.output.reply.array(4);
            self.output.reply.bulk(event.as_bytes());
            for number in [latest.unix_seconds, latest.millis, series.longest_ms] {
                self.output.reply.integer(signed(number));
            }
        }
    }

    pub(super) fn latency_histogram(&mut self, args: Args<'_>) {
        let names = args.from(2);
        let stats = &self.backend.context().stats;
        let named = |stats: &&CommandStats| {
            let name = stats.command.full_name();
            names.is_empty()
                || names.iter().any(|wanted| {
                    let container = stats.command.parent.unwrap_or_default().as_bytes();
                    name.as_bytes().eq_ignore_ascii_case(wanted) || container.eq_ignore_ascii_case(wanted)
                })
        };
        let found: Vec<_> = stats
            .used()
            .filter(|stats| stats.histogram().iter().any(|count| *count > 0))
            .filter(named)
            .collect();
        self.output.reply.map(found.len());
        for stats in found {
            self.output.reply.bulk(stats.command.full_name().as_bytes());
            write_histogram(stats, &mut self.output.reply);
        }
    }

    pub(super) async fn memory_stats(&mut self) {
        self.backend.wait_to_read().await;
        let (data, keys, scripts) = self.backend.with_state(|state| {
            let keys: usize = state.keyspace.dbs().map(|(_, db)| db.len()).sum();
            (state.keyspace.memory_bytes() as u64, keys as u64, state.scripts.clone())
        });
        let base = State::BASE_BYTES as u64;
        let used = base + data;
        let peak = self.backend.context().peak_bytes(used);
        let sample = self.backend.context().memory.recent_sample();
        let allocated = sample.allocator.map(|stats| stats.allocated_bytes);
        let fields = [
            ("peak.allocated", peak),
            ("total.allocated", allocated.unwrap_or(used)),
            ("startup.allocated", base),
            ("replication.backlog", 0),
            ("clients.slaves", 0),
            ("clients.normal", client_bytes(self.backend.context())),
            ("cluster.links", 0),
            ("aof.buffer", 0),
            ("lua.caches", scripts.scripts_bytes() as u64),
            ("functions.caches", scripts.functions_bytes() as u64),
            ("overhead.total", base),
            ("keys.count", keys),
            ("keys.bytes-per-key", data.checked_div(keys).unwrap_or(0)),
            ("dataset.bytes", data),
            ("allocator.allocated", allocated.unwrap_or(used)),
            ("allocator.resident", sample.resident_bytes),
        ];
        let parts = self.backend.context().memory_parts(sample).named();
        self.output.reply.map(fields.len() + parts.len());
        for (name, value) in fields {
            self.output.reply.bulk(name.as_bytes());
            self.output.reply.integer(signed(value));
        }
        for (part, bytes) in parts {
            self.output.reply.bulk(format!("quorate.{}", part.replace('_', "-")).as_bytes());
            self.output.reply.integer(signed(bytes));
        }
    }
}

/// Bytes in the buffers of all clients.
pub(super) fn client_bytes(context: &super::ServerContext) -> u64 {
    let bytes = |client: &super::ConnectedClient| {
        [&client.input_bytes, &client.input_free_bytes, &client.output_bytes]
            .iter()
            .map(|count| count.load(Relaxed) as u64)
            .sum::<u64>()
    };
    context.clients.all().iter().map(|client| bytes(client)).sum()
}

/// Writes the cumulative number of calls for each non-empty bucket.
fn write_histogram(stats: &CommandStats, reply: &mut Reply) {
    let histogram = stats.histogram();
    let steps: Vec<_> = histogram.iter().enumerate().filter(|(_, count)| **count > 0).collect();
    reply.map(2);
    reply.bulk(b"calls");
    reply.integer(signed(histogram.iter().sum::<u64>()));
    reply.bulk(b"histogram_usec");
    reply.map(steps.len());
    let mut total = 0;
    for (i, count) in steps {
        total += count;
        reply.integer((2 << i) - 1);
        reply.integer(signed(total));
    }
}
