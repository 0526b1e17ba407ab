//! A connection's line in `CLIENT LIST` and `CLIENT INFO`.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use super::push_queue::OUTPUT_BYTES_UNCOUNTED;
use super::registry::ConnectedClient;
use super::stats::{Stats, StatsIndex};

impl ConnectedClient {
    /// Returns the `flags` field of `CLIENT LIST`.
    fn flags(&self) -> String {
        let mut flags = String::new();
        for (set, letter) in [
            (self.replica.get().is_some(), 'S'),
            (self.monitoring.load(Relaxed), 'O'),
            (self.is_subscribed(), 'P'),
            (self.queued.load(Relaxed) >= 0, 'x'),
            (self.is_blocked(), 'b'),
            (self.tracking.load(Relaxed) > 0, 't'),
            (self.has_broken_redirect(), 'R'),
            (self.tracks_by_prefix.load(Relaxed), 'B'),
            (self.closing.load(Relaxed), 'c'),
            (self.is_killed(), 'A'),
            (self.origin.unix, 'U'),
            (self.no_evict.load(Relaxed), 'e'),
            (self.no_touch.load(Relaxed), 'T'),
        ] {
            if set {
                flags.push(letter);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        flags
    }

    /// The connection's line of `CLIENT LIST`, without a line end, as Redis 7.4 writes it.
    pub fn line<'a>(&'a self, stats: &'a Stats) -> impl fmt::Display + 'a {
        Line { client: self, stats }
    }
}

struct Line<'a> {
    client: &'a ConnectedClient,
    stats: &'a Stats,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self.client;
        let names = client.names();
        let input = client.input_bytes.load(Relaxed);
        let free = client.input_free_bytes.load(Relaxed);
        let output = client.output_bytes.load(Relaxed);
        let request = client.request_bytes.load(Relaxed);
        let queued = client.queued.load(Relaxed);
        let queued_bytes = client.queued_bytes.load(Relaxed);
        let command = match client.last_command.load(Relaxed).checked_sub(1) {
            Some(place) => self.stats.command(StatsIndex::at(place)).full_name(),
            None => "NULL".to_owned(),
        };
        write!(f, "id={} addr={} laddr={}", client.id, client.origin.addr, client.origin.laddr)?;
        write!(f, " fd={} name={}", client.origin.fd, names.name)?;
        write!(f, " age={} idle={}", client.age_seconds(), client.idle_seconds())?;
        write!(f, " flags={} db={}", client.flags(), client.db.load(Relaxed))?;
        let [sub, psub, ssub] = client.subscriptions.each_ref().map(|count| count.load(Relaxed));
        write!(f, " sub={sub} psub={psub} ssub={ssub} multi={queued}")?;
        write!(f, " watch={} qbuf={input} qbuf-free={free}", client.watched_keys.load(Relaxed))?;
        write!(f, " argv-mem={request} multi-mem={queued_bytes} rbs={output} rbp={output}")?;
        // Split as in Redis: the static buffer (`obl`), and the reply list after it (`oll`, `omem`).
        let static_bytes = output.min(OUTPUT_BYTES_UNCOUNTED);
        let list_bytes = output - static_bytes + client.push_queue.bytes();
        let pieces = if list_bytes == 0 {
            0
        } else {
            client.output_pieces.load(Relaxed).max(1) + client.push_queue.chunk_count()
        };
        write!(f, " obl={static_bytes} oll={pieces} omem={list_bytes}")?;
        write!(f, " tot-mem={}", client.memory_bytes())?;
        let redirect = i64::try_from(client.tracking.load(Relaxed)).map_or(i64::MAX, |redirect| redirect - 1);
        let resp = client.resp.load(Relaxed);
        let user = client.user();
        let user = String::from_utf8_lossy(user.name());
        write!(f, " events=r cmd={command} user={user} redir={redirect} resp={resp}")?;
        write!(f, " lib-name={} lib-ver={}", names.lib_name, names.lib_ver)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::registry::{ClientOrigin, ClientRegistry};
    use super::*;

    #[test]
    fn the_line_has_the_fields_of_redis_in_order() {
        let registry = Arc::new(ClientRegistry::default());
        let origin = ClientOrigin {
            addr: "1.2.3.4:5".to_owned(),
            laddr: "6.7.8.9:10".to_owned(),
            fd: 8,
            ..ClientOrigin::default()
        };
        let client = registry.register(origin);
        client.set_names(|names| names.name = "me".to_owned());
        let line = client.line(&Stats::default()).to_string();
        assert!(
            line.starts_with("id=1 addr=1.2.3.4:5 laddr=6.7.8.9:10 fd=8 name=me age=0 idle=0 flags=N db=0 ")
        );
        let fields: Vec<_> = line.split(' ').filter_map(|field| field.split_once('=')).map(|f| f.0).collect();
        let expected = "id addr laddr fd name age idle flags db sub psub ssub multi watch qbuf qbuf-free argv-mem \
                        multi-mem rbs rbp obl oll omem tot-mem events cmd user redir resp lib-name lib-ver";
        assert_eq!(fields.join(" "), expected);
    }
}
