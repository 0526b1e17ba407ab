//! The `INFO` sections clients, memory, stats and cpu.

use std::sync::atomic::Ordering::Relaxed;

use quorate_commands::State;

use super::{InfoSource, line, memory as amount};
use crate::session::diagnosis::client_bytes;
use crate::session::process;

pub(super) fn clients(facts: &InfoSource<'_>, text: &mut String) {
    let stats = &facts.context.stats;
    line(text, "connected_clients", facts.context.clients.len());
    line(text, "cluster_connections", 0);
    line(text, "maxclients", facts.context.clients_max(facts.tunables));
    line(text, "client_recent_max_input_buffer", stats.input_buffer_bytes_peak.load(Relaxed));
    line(text, "client_recent_max_output_buffer", stats.output_buffer_bytes_peak.load(Relaxed));
    let clients = facts.context.clients.all();
    let watched = || clients.iter().map(|client| client.watched_keys.load(Relaxed));
    line(text, "blocked_clients", clients.iter().filter(|c| c.is_blocked()).count());
    line(text, "tracking_clients", facts.context.notifications.tracking.stats().clients);
    line(text, "pubsub_clients", clients.iter().filter(|client| client.is_subscribed()).count());
    line(text, "watching_clients", watched().filter(|keys| *keys > 0).count());
    line(text, "clients_in_timeout_table", 0);
    line(text, "total_watched_keys", watched().sum::<usize>());
    line(text, "total_blocking_keys", facts.data.awaited_keys);
}

pub(super) fn memory(facts: &InfoSource<'_>, text: &mut String) {
    // The accounted size, which is equal on all nodes and is what `maxmemory` limits. Applications compare the two.
    let base = State::BASE_BYTES as u64;
    let used = base + facts.data.data_bytes;
    let sample = facts.context.memory.recent_sample();
    let (resident, allocator) = (sample.resident_bytes, sample.allocator);
    let reported = allocator.map(|stats| stats.allocated_bytes);
    // The best estimate if the allocator reports nothing.
    let allocated = reported.unwrap_or(used);
    let (active, allocator_resident) =
        allocator.map_or((resident, resident), |stats| (stats.active_bytes, stats.resident_bytes));
    let peak = facts.context.peak_bytes(used);
    let maxmemory = facts.tunables.maxmemory() as u64;
    let share = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 };
    let ratio = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
    amount(text, "used_memory", used);
    amount(text, "used_memory_rss", resident);
    amount(text, "used_memory_peak", peak);
    line(text, "used_memory_peak_perc", format_args!("{:.2}%", share(used, peak)));
    line(text, "used_memory_overhead", base);
    line(text, "used_memory_startup", base);
    line(text, "used_memory_dataset", facts.data.data_bytes);
    line(text, "used_memory_dataset_perc", "100.00%");
    line(text, "allocator_allocated", allocated);
    line(text, "allocator_active", active);
    line(text, "allocator_resident", allocator_resident);
    line(text, "allocator_muzzy", 0);
    amount(text, "total_system_memory", process::machine_bytes());
    line(text, "used_memory_lua", 0);
    line(text, "used_memory_vm_eval", 0);
    line(text, "used_memory_lua_human", "0B");
    let (scripts_bytes, functions_bytes) = (facts.data.scripts_bytes, facts.data.functions_bytes);
    line(text, "used_memory_scripts_eval", scripts_bytes);
    line(text, "number_of_cached_scripts", facts.data.scripts);
    line(text, "number_of_functions", facts.data.functions);
    line(text, "number_of_libraries", facts.data.libraries);
    line(text, "used_memory_vm_functions", 0);
    amount(text, "used_memory_vm_total", 0);
    line(text, "used_memory_functions", functions_bytes);
    amount(text, "used_memory_scripts", scripts_bytes + functions_bytes);
    amount(text, "maxmemory", maxmemory);
    line(text, "maxmemory_policy", facts.tunables.maxmemory_policy());
    for (name, larger, smaller) in [
        ("allocator_frag", active, allocator.map_or(active, |stats| stats.allocated_bytes)),
        ("allocator_rss", allocator_resident, active),
    ] {
        line(text, &format!("{name}_ratio"), format_args!("{:.2}", ratio(larger, smaller)));
        line(text, &format!("{name}_bytes"), larger.saturating_sub(smaller));
    }
    line(text, "rss_overhead_ratio", "1.00");
    line(text, "rss_overhead_bytes", 0);
    line(text, "mem_fragmentation_ratio", format_args!("{:.2}", ratio(resident, allocated)));
    line(text, "mem_fragmentation_bytes", resident.saturating_sub(allocated));
    line(text, "mem_not_counted_for_evict", 0);
    line(text, "mem_replication_backlog", 0);
    line(text, "mem_total_replication_buffers", 0);
    line(text, "mem_clients_slaves", 0);
    line(text, "mem_clients_normal", client_bytes(facts.context));
    line(text, "mem_cluster_links", 0);
    line(text, "mem_aof_buffer", 0);
    line(text, "mem_allocator", if reported.is_some() { "jemalloc" } else { "libc" });
    line(text, "mem_overhead_db_hashtable_rehashing", 0);
    line(text, "active_defrag_running", u8::from(facts.context.memory.is_compacting.load(Relaxed)));
    line(text, "lazyfree_pending_objects", 0);
    line(text, "lazyfreed_objects", 0);
    line(text, "quorate_memory_limit", facts.context.memory.limit().unwrap_or(0));
    for (part, bytes) in facts.context.memory_parts(sample).named() {
        line(text, &format!("quorate_memory_{part}"), bytes);
    }
}

pub(super) fn stats(facts: &InfoSource<'_>, text: &mut String) {
    let stats = facts.context.stats.settle();
    let rate = stats.rate();
    line(text, "total_connections_received", stats.connections.load(Relaxed));
    line(text, "total_commands_processed", stats.commands_processed.load(Relaxed));
    line(text, "instantaneous_ops_per_sec", rate.commands as u64);
    line(text, "total_net_input_bytes", stats.input_bytes.load(Relaxed));
    line(text, "total_net_output_bytes", stats.output_bytes.load(Relaxed));
    line(text, "total_net_repl_input_bytes", 0);
    line(text, "total_net_repl_output_bytes", 0);
    line(text, "instantaneous_input_kbps", format_args!("{:.2}", rate.input_kib));
    line(text, "instantaneous_output_kbps", format_args!("{:.2}", rate.output_kib));
    line(text, "instantaneous_input_repl_kbps", "0.00");
    line(text, "instantaneous_output_repl_kbps", "0.00");
    line(text, "rejected_connections", stats.connections_rejected.load(Relaxed));
    let syncs = &facts.context.replicas.streams.syncs;
    line(text, "sync_full", syncs.full.load(Relaxed));
    line(text, "sync_partial_ok", syncs.partial_ok.load(Relaxed));
    line(text, "sync_partial_err", syncs.partial_err.load(Relaxed));
    line(text, "expired_subkeys", stats.expired_fields.load(Relaxed));
    line(text, "expired_keys", facts.node.expired_keys);
    line(text, "expired_stale_perc", "0.00");
    for name in ["expired_time_cap_reached_count", "expire_cycle_cpu_milliseconds"] {
        line(text, name, 0);
    }
    line(text, "evicted_keys", facts.node.evicted_keys);
    line(text, "evicted_clients", facts.context.clients.limit_disconnections.evicted.load(Relaxed));
    for name in ["total_eviction_exceeded_time", "current_eviction_exceeded_time"] {
        line(text, name, 0);
    }
    line(text, "keyspace_hits", stats.lookups.hits.load(Relaxed));
    line(text, "keyspace_misses", stats.lookups.misses.load(Relaxed));
    let [channels, patterns, shards] = facts.data.subscriptions;
    line(text, "pubsub_channels", channels);
    line(text, "pubsub_patterns", patterns);
    line(text, "pubsubshard_channels", shards);
    for name in ["latest_fork_usec", "total_forks"] {
        line(text, name, 0);
    }
    line(text, "migrate_cached_sockets", facts.context.targets().map_or(0, |targets| targets.idle()));
    for name in [
        "slave_expires_tracked_keys",
        "active_defrag_hits",
        "active_defrag_misses",
        "active_defrag_key_hits",
        "active_defrag_key_misses",
        "total_active_defrag_time",
        "current_active_defrag_time",
    ] {
        line(text, name, 0);
    }
    let tracking = facts.context.notifications.tracking.stats();
    line(text, "tracking_total_keys", tracking.keys);
    line(text, "tracking_total_items", tracking.items);
    line(text, "tracking_total_prefixes", tracking.prefixes);
    line(text, "unexpected_error_replies", 0);
    line(text, "total_error_replies", stats.error_replies());
    line(text, "dump_payload_sanitizations", 0);
    line(text, "total_reads_processed", stats.reads.load(Relaxed));
    line(text, "total_writes_processed", stats.writes.load(Relaxed));
    for name in [
        "io_threaded_reads_processed",
        "io_threaded_writes_processed",
        "reply_buffer_shrinks",
        "reply_buffer_expands",
    ] {
        line(text, name, 0);
    }
    let disconnections = &facts.context.clients.limit_disconnections;
    line(text, "client_query_buffer_limit_disconnections", disconnections.input.load(Relaxed));
    line(text, "client_output_buffer_limit_disconnections", disconnections.output.load(Relaxed));
    let [auth, command, key, channel] = facts.context.denials.counts();
    line(text, "acl_access_denied_auth", auth);
    line(text, "acl_access_denied_cmd", command);
    line(text, "acl_access_denied_key", key);
    line(text, "acl_access_denied_channel", channel);
}

pub(super) fn cpu(_: &InfoSource<'_>, text: &mut String) {
    let (cpu, main_thread) = process::recent_cpu_times();
    for (name, micros) in [
        ("used_cpu_sys", cpu.system),
        ("used_cpu_user", cpu.user),
        ("used_cpu_sys_children", cpu.children_system),
        ("used_cpu_user_children", cpu.children_user),
        ("used_cpu_sys_main_thread", main_thread.system),
        ("used_cpu_user_main_thread", main_thread.user),
    ] {
        line(text, name, format_args!("{}.{:06}", micros / 1_000_000, micros % 1_000_000));
    }
}
