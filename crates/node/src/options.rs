//! The configuration that an application passes, and its conversion to the engine's.

use std::fmt;
use std::sync::Arc;

use quorate_engine::NodeConfig;

use crate::NodeOptions;

/// The environment of a node. Start from [`Components::real`].
pub struct Components {
    /// TLS for peer connections. With `None`, they use plaintext.
    pub tls: Option<Arc<quorate_tls::Peers>>,
}

impl Components {
    /// Returns the production components: the system clock, TCP and the file system.
    pub fn real() -> Components {
        Components { tls: None }
    }
}

impl fmt::Debug for Components {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Components").field("has_tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}

/// Returns the configuration of an embedded node.
pub(crate) fn node_config(options: NodeOptions, Components { tls }: Components) -> NodeConfig {
    NodeConfig { tls, is_embedded: true, ..options.with_connectable_address().into() }
}
