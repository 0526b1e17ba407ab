//! Hints for operators who pass a `redis.conf`, or use its directives in a Quorate file.
//!
//! Invariant: the error for a Redis directive names its equivalent, or says that there is none.

/// Redis directives that are not node settings, with their equivalents. Cluster settings are omitted, because the
/// server knows them all.
const NAMES: [(&[&str], &str); 12] = [
    (
        &["port", "bind"],
        "use resp-bind = \"HOST:PORT\", which sets both address and port and also accepts a list",
    ),
    (&["dir"], "use data-dir"),
    (&["dbfilename"], "use rdb-file, the full path of the file that BGSAVE writes"),
    (&["loglevel"], "use log-level, which accepts the same values"),
    (
        &["logfile", "syslog-enabled", "syslog-ident", "syslog-facility"],
        "logs go to standard error; collect them with systemd or the container runtime",
    ),
    (
        &["requirepass"],
        "use default-password-file; or use requirepass-file for the initial password of a new cluster, and \
         CONFIG SET requirepass to change it",
    ),
    (&["user", "aclfile"], "users are replicated: run ACL SETUSER once, on any node, or use users-file"),
    (
        &["masterauth", "masteruser"],
        "nodes authenticate each other with secret-file or with certificates (see peer-tls)",
    ),
    (&["replicaof", "slaveof"], "use peers to form a new cluster, or join to add a node to an existing one"),
    (
        &["daemonize", "supervised", "pidfile"],
        "a node always runs in the foreground; supervise it with systemd or a container runtime",
    ),
    (&["io-threads"], "use threads"),
    (&["include", "loadmodule", "rename-command"], "Quorate has no equivalent; remove it"),
];

/// Names that a `redis.conf` and our file have in common.
const SHARED: [&str; 4] = ["tls-port", "unixsocket", "unixsocketperm", "cluster-enabled"];

/// Returns the hint for a Redis directive.
pub(super) fn advice(name: &str) -> Option<String> {
    let name = name.to_lowercase().replace('_', "-");
    if let Some((_, advice)) = NAMES.iter().find(|(names, _)| names.contains(&name.as_str())) {
        return Some((*advice).to_owned());
    }
    crate::is_cluster_setting(&name)
        .then(|| format!("it is a cluster setting: run CONFIG SET {name} VALUE once, on any node, or use cluster-settings-file"))
}

/// Whether a file that is not valid TOML has the format of `redis.conf`: a name, a space and a bare value.
pub(super) fn is_redis_conf(text: &str) -> bool {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let is_known = |line: &str| {
        let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        !value.trim_start().starts_with('=') && (advice(name).is_some() || SHARED.contains(&name))
    };
    lines.into_iter().any(is_known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SETTINGS;

    #[test]
    fn redis_directives_get_hints() {
        for (name, expected) in [
            ("port", "resp-bind"),
            ("LogLevel", "log-level"),
            ("maxmemory", "CONFIG SET maxmemory"),
            ("maxmemory_policy", "CONFIG SET maxmemory-policy"),
            ("appendonly", "CONFIG SET appendonly"),
        ] {
            let advice = advice(name).expect(name);
            assert!(advice.contains(expected), "{name}: {advice}");
        }
        assert_eq!(advice("nonsense"), None);
        for (names, _) in NAMES {
            assert!(SETTINGS.iter().all(|setting| !names.contains(&setting.name)), "{names:?}");
        }
    }

    #[test]
    fn redis_conf_is_recognized() {
        for text in ["# comment\nport 6379\n", "maxmemory   2gb", "\r\nsave 3600 1\r\n"] {
            assert!(is_redis_conf(text), "{text}");
        }
        for text in ["", "port = 6379", "node = \n", "threads 4"] {
            assert!(!is_redis_conf(text), "{text}");
        }
    }
}
