//! Enumerated settings.

use serde::{Deserialize, Serialize};

/// An enumeration whose values have names.
pub trait Choice: Copy + PartialEq + 'static {
    /// The names separated by `|`, as help shows them.
    const NAMES: &'static str;
    /// All values by name.
    const ALL: &'static [(&'static str, Self)];

    /// Returns the value with this name.
    #[must_use]
    fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }

    /// The name of this value.
    #[must_use]
    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, value)| *value == self).map_or("", |(name, _)| name)
    }
}

/// `yes` and `no`, and their synonyms.
impl Choice for bool {
    const NAMES: &'static str = "yes|no";
    const ALL: &'static [(&'static str, bool)] = &[
        ("yes", true),
        ("no", false),
        ("true", true),
        ("false", false),
        ("on", true),
        ("off", false),
        ("1", true),
        ("0", false),
    ];

    fn named(name: &str) -> Option<bool> {
        Self::ALL.iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|(_, value)| *value)
    }
}

/// Defines an enumerated setting. Its `Default` is the default in the settings table.
macro_rules! choice {
    ($(#[$doc:meta])* $type:ident of $setting:ident {
        $($(#[$about:meta])* $value:ident = $name:literal,)+
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "lowercase")]
        pub enum $type {
            $($(#[$about])* $value,)+
        }

        impl Default for $type {
            fn default() -> Self {
                crate::$setting.default
            }
        }

        impl Choice for $type {
            const NAMES: &'static str = concat!($("|", $name),+).split_at(1).1;
            const ALL: &'static [(&'static str, Self)] = &[$(($name, Self::$value)),+];
        }
    };
}

choice! {
    /// How the log is kept on disk.
    LogEngine of LOG_ENGINE {
        /// Our segmented write-ahead log.
        Wal = "wal",
        /// sled; slower, see the documentation.
        Sled = "sled",
    }
}
choice! {
    /// Which nodes report themselves as master in `ROLE`, `INFO`, `HELLO` and on the Sentinel port.
    Roles of ROLES {
        /// Every node.
        Any = "any",
        /// The leader. The others report themselves as its replicas, but still serve every command.
        Leader = "leader",
    }
}
choice! {
    /// Who may use `DEBUG`.
    DebugAccess of ENABLE_DEBUG_COMMAND {
        /// Nobody.
        No = "no",
        /// Clients of the same machine.
        Local = "local",
        /// Everyone.
        Yes = "yes",
    }
}
choice! {
    /// The consistency of reads; see `docs/consistency.md`.
    ReadMode of READ_MODE {
        /// Linearizable, by ReadIndex: a quorum confirms the leader during the read.
        Index = "index",
        /// Linearizable as long as clock drift is bounded: a node reads locally while it holds a lease.
        Lease = "lease",
        /// The state that this node has applied, within the staleness bound.
        Local = "local",
    }
}
choice! {
    /// Client certificate authentication, as in Redis.
    TlsAuthClients of TLS_AUTH_CLIENTS {
        /// Required.
        Yes = "yes",
        /// Not requested.
        No = "no",
        /// Verified if the client sends one.
        Optional = "optional",
    }
}
choice! {
    /// The transport between nodes.
    PeerTls of PEER_TLS {
        /// Plaintext.
        No = "no",
        /// TLS if both ends support it, otherwise plaintext. For switching a running cluster.
        Both = "both",
        /// TLS only.
        Yes = "yes",
    }
}
choice! {
    /// The format of log lines.
    LogFormat of LOG_FORMAT {
        /// Human-readable text.
        Text = "text",
        /// One JSON object a line.
        Json = "json",
    }
}
