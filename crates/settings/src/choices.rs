//! Settings with a few values that have names.

use serde::{Deserialize, Serialize};

/// A type whose values have names.
pub trait Choice: Copy + PartialEq + 'static {
    /// The names with a `|` between, as help shows them.
    const NAMES: &'static str;
    /// All values by name.
    const ALL: &'static [(&'static str, Self)];

    /// The value of this name.
    #[must_use]
    fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }

    /// The name of this value.
    #[must_use]
    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, value)| *value == self).map_or("", |(name, _)| name)
    }
}

/// `yes` and `no`, and the other words that people write for them.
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

    fn from_name(name: &str) -> Option<bool> {
        Self::ALL.iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|(_, value)| *value)
    }
}

/// The default of such a type is that of its setting.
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
    /// Which nodes call themselves master, in `ROLE`, `INFO`, `HELLO` and on the Sentinel port.
    Roles of ROLES {
        /// Every node, for each serves every command.
        Any = "any",
        /// The leader; the others are its replicas, which serve every command all the same.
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
    /// What a read promises; see `docs/consistency.md`.
    ReadMode of READ_MODE {
        /// Linearizable: a quorum has confirmed the leader during the read.
        Index = "index",
        /// Linearizable as long as clock rates are bounded: a node answers alone while it has a lease.
        Lease = "lease",
        /// Whatever this node has applied, within its bound on staleness.
        Local = "local",
    }
}
choice! {
    /// Whether clients that use TLS show a certificate, as in Redis.
    TlsAuthClients of TLS_AUTH_CLIENTS {
        /// Each must.
        Yes = "yes",
        /// None is asked for.
        No = "no",
        /// Those do that have one.
        Optional = "optional",
    }
}
choice! {
    /// How nodes speak to each other.
    PeerTls of PEER_TLS {
        /// Plainly.
        No = "no",
        /// With TLS where both ends can, else plainly: while a cluster moves from one to the other.
        Both = "both",
        /// With TLS, or not at all.
        Yes = "yes",
    }
}
choice! {
    /// How log lines look.
    LogFormat of LOG_FORMAT {
        /// For people.
        Text = "text",
        /// One JSON object a line.
        Json = "json",
    }
}
