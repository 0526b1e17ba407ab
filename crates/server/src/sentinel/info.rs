//! `INFO` on the Sentinel port, with the sections that Sentinel has.

use super::view::View;
use super::{CLIENTS_MAX, Shared};

pub(super) fn text(shared: &Shared, requested: &[&[u8]]) -> String {
    let view = shared.view();
    let is_requested = |word: &str| requested.iter().any(|name| name.eq_ignore_ascii_case(word.as_bytes()));
    let all = requested.is_empty() || ["all", "default", "everything"].into_iter().any(is_requested);
    let clients = shared.clients.lock().len();
    let sections = [
        ("Server", server(shared, &view)),
        ("Clients", format!("connected_clients:{clients}\r\nmaxclients:{CLIENTS_MAX}\r\n")),
        ("CPU", String::new()),
        ("Stats", format!("total_connections_received:{}\r\n", shared.connections())),
        ("Sentinel", sentinel(shared, &view)),
    ];
    let wanted = sections.iter().filter(|(heading, _)| all || is_requested(heading));
    wanted.map(|(heading, lines)| format!("# {heading}\r\n{lines}")).collect::<Vec<_>>().join("\r\n")
}

fn server(shared: &Shared, view: &View) -> String {
    let uptime = shared.started.elapsed().as_secs();
    let own = view.member(view.me).and_then(|member| member.sentinel.as_ref());
    let lines = [
        format!("redis_version:{}", quorate_commands::REDIS_VERSION),
        "redis_mode:sentinel".to_owned(),
        "server_name:redis".to_owned(),
        format!("quorate_version:{}", env!("CARGO_PKG_VERSION")),
        format!("arch_bits:{}", usize::BITS),
        format!("process_id:{}", std::process::id()),
        format!("run_id:{}", view.sentinel_id(view.me)),
        format!("tcp_port:{}", own.map_or(0, |address| address.port)),
        format!("uptime_in_seconds:{uptime}"),
        format!("uptime_in_days:{}", uptime / 86_400),
    ];
    lines.join("\r\n") + "\r\n"
}

fn sentinel(shared: &Shared, view: &View) -> String {
    let master = view.master();
    let mut lines = vec![
        format!("sentinel_masters:{}", if master.is_some() { shared.names().len() } else { 0 }),
        "sentinel_tilt:0".to_owned(),
        "sentinel_tilt_since_seconds:-1".to_owned(),
        "sentinel_running_scripts:0".to_owned(),
        "sentinel_scripts_queue_length:0".to_owned(),
        "sentinel_simulate_failure_flags:0".to_owned(),
    ];
    if let Some(master) = master {
        let status = if view.is_down { "odown" } else { "ok" };
        let (slaves, sentinels) = (view.connected_replicas(), view.sentinels().count() + 1);
        let address = format!("{}:{}", master.address.host, master.address.port);
        lines.extend(shared.names().iter().enumerate().map(|(i, name)| {
            format!("master{i}:name={name},status={status},address={address},slaves={slaves},sentinels={sentinels}")
        }));
    }
    lines.join("\r\n") + "\r\n"
}
