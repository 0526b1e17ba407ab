//! `quorate import --with-config`, `--redis-conf` and `--acl-file`: the users and settings of an import.

use std::path::PathBuf;

use clap::Args;
use quorate_migrate::config::{ConfigChanges, ConfigImport, ConfigSources, SourceConfig};
use quorate_migrate::{Address, Event, Observer};
use serde_json::{Map, Value, json};

use super::{Screen, failure};
use crate::exit::Failure;
use crate::usage;

/// The flags that select users and settings.
#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    /// Also copy the users, the password and the settings of the running source. The cluster's password that the import
    /// uses stays valid.
    #[arg(long, conflicts_with = "restore_expiries")]
    with_config: bool,
    /// Also copy the users, the password and the settings from this redis.conf, its included files and its ACL file,
    /// instead of from the running source.
    #[arg(long, value_name = "FILE", conflicts_with = "restore_expiries")]
    redis_conf: Option<PathBuf>,
    /// Also copy the users from this ACL file, instead of those of the running source or of the redis.conf's aclfile.
    #[arg(long, value_name = "FILE", conflicts_with = "restore_expiries")]
    acl_file: Option<PathBuf>,
    /// Copy only users and settings, and no data.
    #[arg(long, conflicts_with_all = ["file", "by_scan", "restore_expiries"])]
    pub(super) config_only: bool,
}

impl ConfigArgs {
    /// Whether the import copies users and settings.
    pub(super) fn is_wanted(&self) -> bool {
        self.with_config || self.config_only || self.redis_conf.is_some() || self.acl_file.is_some()
    }

    /// Reads and validates the users and settings. Changes nothing.
    pub(super) fn prepare(
        &self,
        source: Option<&Address>,
        targets: &[Address],
        is_dry_run: bool,
        screen: &mut Screen,
    ) -> Result<ConfigImport, Failure> {
        let (redis_conf, acl_file) = (self.redis_conf.as_deref(), self.acl_file.as_deref());
        if source.is_none() && redis_conf.is_none() && acl_file.is_none() {
            return Err(usage("no users or settings to copy: give --from ADDRESS, or --redis-conf FILE"));
        }
        let config =
            SourceConfig::read(ConfigSources { server: source, redis_conf, acl_file }).map_err(failure)?;
        match ConfigImport::prepare(config.clone(), targets, screen) {
            // The files can be checked before the cluster exists.
            Err(error) if is_dry_run && error.is_transient() => {
                screen
                    .event(Event::Warning(format!("{error}; planning users and settings for a new cluster")));
                ConfigImport::prepare(config, &[], screen)
            }
            prepared => prepared,
        }
        .map_err(failure)
    }
}

/// Formats the changes as a line of the report, and as JSON.
pub(super) fn report(changes: &ConfigChanges, is_dry_run: bool) -> (String, Value) {
    let settings: Map<String, Value> =
        changes.settings.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
    let verb = if is_dry_run { "would change" } else { "changed" };
    (format!("{verb} {changes}"), json!({ "users": changes.users, "settings": settings }))
}
