//! Copies the users, passwords and settings of a Redis into a cluster, around the import of its data.
//!
//! ```text
//! redis.conf, ACL file ──► file ───┐
//! a running Redis ───────► server ─┴──► SourceConfig ──► plan ──► ConfigImport: prepare · begin · finish
//! ```
//!
//! Invariants:
//! - Until the data is complete, only settings that help to store it change. A failed import changes no login.
//! - A cluster that needs a password still needs one afterwards, and the import's own password stays valid.
//! - No imported user may run a command that the source has disabled.
//! - After a plan has been applied, the next plan is empty.
//! - No message quotes a password or a hash.

mod disabled;
pub(crate) mod file;
mod plan;
mod server;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_resp::Value;

use self::plan::{ADMIN_USER, Cluster, Plan};
pub use self::source::{CONFIG_NOT_IMPORTED, ConfigSources, SourceConfig, note_left_behind};
use crate::connection::{Command, slices, try_each};
use crate::live::with_retries;
use crate::{Address, Connection, Error, Event, Observer};

/// A user that exists only inside the transaction which tests the rules on the cluster.
const TRIAL_USER: &[u8] = b"quorate:import:trial";

/// The users and settings that an import changes.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConfigChanges {
    /// The names of the users that are created or replaced.
    pub users: Vec<String>,
    /// The settings, with their new values. None of them is a secret.
    pub settings: Vec<(String, String)>,
}

impl std::fmt::Display for ConfigChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let settings: Vec<_> =
            self.settings.iter().map(|(name, value)| format!("{name} {value:?}")).collect();
        let list = |items: &[String]| if items.is_empty() { "none".to_owned() } else { items.join(", ") };
        write!(f, "users: {}; settings: {}", list(&self.users), list(&settings))
    }
}

/// A validated copy of users and settings that has yet to be applied.
pub struct ConfigImport {
    source: SourceConfig,
    targets: Vec<Address>,
    plan: Plan,
    /// The messages that the observer has received.
    reported: BTreeSet<String>,
}

impl ConfigImport {
    /// Plans the copy, reports what it leaves out, and checks that the cluster permits it. Changes nothing. Without
    /// `targets`, it plans for a new cluster.
    ///
    /// # Errors
    /// No node accepts the connection, or the user may not read or change users and settings.
    pub fn prepare(
        source: SourceConfig,
        targets: &[Address],
        observer: &mut dyn Observer,
    ) -> Result<ConfigImport, Error> {
        let mut import = ConfigImport {
            source,
            targets: targets.to_vec(),
            plan: Plan::default(),
            reported: BTreeSet::new(),
        };
        if targets.is_empty() {
            import.plan = Plan::new(&import.source, &Cluster::default());
        } else {
            let mut connection = import.plan_again()?;
            // A node checks permissions when it queues a command.
            queue_transaction(&mut connection, &import.plan.commands())?;
            connection.call(&[b"DISCARD"])?;
        }
        import.report(observer);
        Ok(import)
    }

    /// The cluster's nodes, with credentials that they accept.
    pub fn targets(&self) -> &[Address] {
        &self.targets
    }

    /// The planned changes.
    pub fn changes(&self) -> ConfigChanges {
        self.plan.changes()
    }

    /// Tests the users' rules on the cluster, and applies the settings that the data needs.
    ///
    /// # Errors
    /// The cluster is unavailable, or rejects a rule or a setting, as it does during an upgrade.
    pub fn begin(&mut self) -> Result<(), Error> {
        let mut connection = self.log_in()?;
        run_transaction(&mut connection, &self.plan.trial_commands(TRIAL_USER))?;
        run_transaction(&mut connection, &self.plan.early_commands())
    }

    /// Applies the users and the remaining settings in one transaction, and returns all changes.
    ///
    /// # Errors
    /// The cluster stays unavailable, or rejects a change.
    pub fn finish(mut self, observer: &mut dyn Observer) -> Result<ConfigChanges, Error> {
        let early = self.plan.early_changes();
        let mut changes = None;
        with_retries(|| {
            // The data now counts towards `maxmemory`, and an earlier attempt may have succeeded.
            let mut connection = self.plan_again()?;
            changes.get_or_insert_with(|| self.plan.changes());
            run_transaction(&mut connection, &self.plan.commands())
        })?;
        self.report(observer);
        let mut changes = changes.unwrap_or_default();
        changes.settings.extend(early);
        changes.settings.sort();
        changes.settings.dedup();
        Ok(changes)
    }

    fn plan_again(&mut self) -> Result<Connection, Error> {
        let mut connection = self.log_in()?;
        let login = self.targets.iter().find(|target| target.name() == connection.name());
        let cluster = Cluster::read(&mut connection, login.and_then(|login| login.password.clone()))?;
        self.plan = Plan::new(&self.source, &cluster);
        Ok(connection)
    }

    fn report(&mut self, observer: &mut dyn Observer) {
        for event in self.source.events.iter().chain(&self.plan.events) {
            let (Event::Note(text) | Event::Warning(text)) = event;
            if self.reported.insert(text.clone()) {
                observer.event(event.clone());
            }
        }
    }

    /// Connects to any node. If it rejects the credentials, tries those that an earlier run has put in their place.
    fn log_in(&mut self) -> Result<Connection, Error> {
        try_each(&self.targets.clone(), |target| {
            let error = match Connection::open(target) {
                Err(error) if !error.is_transient() && error.rejection().is_some() => error,
                result => return result,
            };
            let admin = target.password.clone().map(|password| (Some(ADMIN_USER.to_owned()), password));
            for (user, password) in admin.into_iter().chain(self.source.logins.iter().cloned()) {
                let with_login = |address: &Address| Address {
                    user: user.clone(),
                    password: Some(password.clone()),
                    ..address.clone()
                };
                if let Ok(connection) = Connection::open(&with_login(target)) {
                    self.targets = self.targets.iter().map(with_login).collect();
                    return Ok(connection);
                }
            }
            Err(error)
        })
    }
}

fn queue_transaction(connection: &mut Connection, commands: &[Command]) -> Result<(), Error> {
    connection.call(&[b"MULTI"])?;
    commands.iter().try_for_each(|command| connection.call(&slices(command)).map(drop))
}

fn run_transaction(connection: &mut Connection, commands: &[Command]) -> Result<(), Error> {
    if commands.is_empty() {
        return Ok(());
    }
    queue_transaction(connection, commands)?;
    let Value::Array(replies) = connection.call(&[b"EXEC"])? else {
        let what = "EXEC did not return the replies of its commands".into();
        return Err(Error::Protocol { who: connection.name().to_owned(), what });
    };
    commands.iter().zip(replies).try_for_each(|(command, reply)| {
        let request = || String::from_utf8_lossy(&command[..2].join(&b' ')).into_owned();
        connection.checked(reply, request).map(drop)
    })
}
