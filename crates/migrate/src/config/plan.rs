//! Decides which users and settings of a source change a cluster, and when. Apart from [`Cluster::read`], it does no
//! I/O.

use std::collections::BTreeMap;

use quorate_commands::settings::{Setting, Value};
use quorate_commands::{DEFAULT_USER, PasswordHash, User};
use quorate_keyspace::DATABASES_MAX;

use super::ConfigChanges;
use super::server::user_lines;
use super::source::{SourceConfig, copied_setting, default_value, parse_user, unrestricted_user};
use crate::connection::{Command, command};
use crate::error::quoted;
use crate::{Connection, Error, Event};

/// The user that takes over the import's password if the source's rules restrict the import's user.
pub(super) const ADMIN_USER: &str = "quorate-admin";

/// The users and settings that a cluster has, and the import's login. The default is a new cluster without a password.
pub(super) struct Cluster {
    pub(super) users: BTreeMap<Vec<u8>, User>,
    /// The values of the settings that can be copied. A missing one has its default.
    pub(super) settings: BTreeMap<&'static str, Value>,
    /// The names of the settings that `cluster-settings-file` manages.
    pub(super) declared: Vec<String>,
    pub(super) used_memory_bytes: i64,
    pub(super) user: Vec<u8>,
    pub(super) password: Option<String>,
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster {
            users: BTreeMap::from([(DEFAULT_USER.to_vec(), unrestricted_user(DEFAULT_USER, b"nopass"))]),
            settings: BTreeMap::new(),
            declared: Vec::new(),
            used_memory_bytes: 0,
            user: DEFAULT_USER.to_vec(),
            password: None,
        }
    }
}

impl Cluster {
    /// Reads the configuration through a connection that has logged in with `password`.
    pub(super) fn read(connection: &mut Connection, password: Option<String>) -> Result<Cluster, Error> {
        let mut cluster = Cluster { users: BTreeMap::new(), password, ..Cluster::default() };
        cluster.user = connection.call(&[b"ACL", b"WHOAMI"])?.as_bytes().unwrap_or(DEFAULT_USER).to_vec();
        for (name, rules) in user_lines(&connection.call(&[b"ACL", b"LIST"])?) {
            let user = parse_user(name, &rules, false).map_err(|error| Error::Protocol {
                who: connection.name().to_owned(),
                what: format!("user {} in ACL LIST: {error}", quoted(name)),
            })?;
            cluster.users.insert(name.to_vec(), user);
        }
        for (name, text) in connection.settings("*")? {
            if name == "declared-settings" {
                cluster.declared = text.split(' ').map(str::to_owned).collect();
            } else if let Some(setting) = copied_setting(name.as_bytes())
                && let Ok(value) = setting.kind.parse(text.as_bytes(), None)
            {
                cluster.settings.insert(setting.name, value);
            }
        }
        let used = connection.info_field("memory", "used_memory")?;
        cluster.used_memory_bytes = used.and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
        Ok(cluster)
    }
}

/// When a setting is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Before the data, because it decides whether and how values are stored.
    Early,
    /// After the data, because it could evict keys, reject writes, close the import's connections or publish an event
    /// for each key.
    Late,
}

/// The changes that make a cluster match a source.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) settings: Vec<(Phase, &'static Setting, Value)>,
    /// The import's own user is last, because its new rules may forbid the other changes.
    pub(super) users: Vec<User>,
    /// Notes and warnings about every deviation from the source.
    pub(super) events: Vec<Event>,
}

impl Plan {
    pub(super) fn new(source: &SourceConfig, cluster: &Cluster) -> Plan {
        let mut plan = Plan::default();
        for (setting, value) in source.settings.values() {
            plan.add_setting(setting, value.clone(), cluster);
        }
        plan.add_users(source, cluster);
        plan.users
            .retain(|user| cluster.users.get(&user.name()[..]).is_none_or(|old| old.rules() != user.rules()));
        plan.users.sort_by_key(|user| user.name()[..] == cluster.user);
        plan
    }

    fn add_setting(&mut self, setting: &'static Setting, mut value: Value, cluster: &Cluster) {
        let name = setting.name;
        let current = cluster.settings.get(name).cloned().unwrap_or_else(|| default_value(setting));
        let number = |value: &Value| if let Value::Number(number) = value { *number } else { 0 };
        if name == "databases" && number(&value) > DATABASES_MAX as i64 {
            let what = format!("databases {} is lowered to the maximum of {DATABASES_MAX}", number(&value));
            self.events.push(Event::Warning(what));
            value = Value::Number(DATABASES_MAX as i64);
        }
        if value == current {
            return;
        }
        let (new, old, used) = (number(&value), number(&current), cluster.used_memory_bytes);
        let skipped =
            |reason: &str| format!("{name} {} is not copied: {reason}", setting.kind.render(&value));
        let is_encoding =
            ["listpack", "intset", "hll-", "stream-node-"].iter().any(|part| name.contains(part));
        let decision = match name {
            _ if cluster.declared.iter().any(|declared| declared == name) => {
                Err(Event::Warning(skipped("cluster-settings-file manages this setting")))
            }
            // Redis lowers `maxclients` to its own limit on open files.
            "databases" | "maxclients" if new < old => {
                Err(Event::Note(skipped(&format!("the cluster keeps its higher value of {old}"))))
            }
            "maxmemory" if old != 0 => {
                Err(Event::Note(skipped(&format!("the cluster keeps its own limit of {old} bytes"))))
            }
            "maxmemory" if new < used => Err(Event::Warning(skipped(
                "the data needs more memory in the cluster, so keys would be evicted or writes rejected; compare \
                 used_memory in INFO, and set a higher limit with CONFIG SET maxmemory",
            ))),
            "databases" | "proto-max-bulk-len" | "client-query-buffer-limit" if new > old => Ok(Phase::Early),
            _ if is_encoding => Ok(Phase::Early),
            _ => Ok(Phase::Late),
        };
        match decision {
            Ok(phase) => self.settings.push((phase, setting, value)),
            Err(event) => self.events.push(event),
        }
    }

    fn add_users(&mut self, source: &SourceConfig, cluster: &Cluster) {
        let was_open = cluster.users.get(DEFAULT_USER).is_some_and(is_open);
        let stays_open = was_open && source.users.get(DEFAULT_USER).is_none_or(is_open);
        for (name, user) in &source.users {
            let shown = quoted(name);
            if name == DEFAULT_USER && !was_open && is_open(user) {
                self.events.push(Event::Warning(
                    "the source's configuration has no password, so the cluster keeps its own; give it to the \
                     clients, or remove it with CONFIG SET requirepass \"\"".into(),
                ));
                // The source's clients will use it.
                if source.disabled.names().is_some() {
                    self.users
                        .extend(cluster.users.get(name).and_then(|kept| source.disabled.denied_to(kept)));
                }
            } else if name == DEFAULT_USER && !was_open && !has_password(user) {
                let what =
                    "the user default is disabled in the source; the cluster keeps it with its own password";
                self.events.push(Event::Note(what.into()));
            } else if name != DEFAULT_USER && !stays_open && is_open(user) {
                let exists = cluster.users.contains_key(name);
                let outcome =
                    if exists { "the cluster's user of that name is kept" } else { "it is disabled" };
                self.events.push(Event::Warning(format!(
                    "the user {shown} has no password and would open the cluster, so {outcome}; to give it one, run \
                     ACL SETUSER {} on '>PASSWORD'",
                    quorate_settings::shell_word(name.escape_ascii().to_string())
                )));
                self.users.extend((!exists).then(|| with_rules(user, &[b"off", b"resetpass"])).flatten());
            } else if *name == cluster.user {
                self.add_own_user(user, source, cluster);
            } else {
                self.users.push(user.clone());
            }
        }
    }

    /// Replaces the user that the import has logged in as, and keeps the import's password valid.
    fn add_own_user(&mut self, user: &User, source: &SourceConfig, cluster: &Cluster) {
        let name = quoted(user.name());
        let is_admin = user.is_enabled() && user.is_unrestricted();
        // An open cluster accepts any password. One that the source's user has must not get more permissions.
        let is_verified = !cluster.users.get(&cluster.user).is_some_and(is_open);
        let own =
            cluster.password.as_deref().filter(|password| is_verified && !user.admits(password.as_bytes()));
        let rule = own.map(|password| format!("#{}", PasswordHash::of(password.as_bytes()).to_hex()));
        let is_free = |name: &str| {
            !source.users.contains_key(name.as_bytes()) && !cluster.users.contains_key(name.as_bytes())
        };
        let with_both =
            rule.as_ref().filter(|_| is_admin).and_then(|rule| with_rules(user, &[rule.as_bytes()]));
        if let Some(user) = with_both {
            self.users.push(user);
            self.events.push(Event::Note(format!(
                "the user {name} gets the source's password, and also keeps the cluster's password that this import \
                 uses"
            )));
            return;
        }
        match rule {
            Some(rule) if is_free(ADMIN_USER) => {
                self.users.push(unrestricted_user(ADMIN_USER.as_bytes(), rule.as_bytes()));
                self.events.push(Event::Warning(format!(
                    "the source restricts the user {name}, so the cluster's password that this import uses moves to \
                     the new user {ADMIN_USER}, which has all permissions"
                )));
            }
            _ if is_admin => {}
            _ => self.events.push(Event::Warning(format!(
                "the source restricts the user {name}, which this import uses; afterwards, administer the cluster as \
                 another user"
            ))),
        }
        self.users.push(user.clone());
    }

    /// All changes, for one transaction.
    pub(super) fn commands(&self) -> Vec<Command> {
        let users = self.users.iter().map(|user| set_user(user.name(), user.rules()));
        config_set(self.rendered(None)).into_iter().chain(users).collect()
    }

    /// The changes that precede the data.
    pub(super) fn early_commands(&self) -> Vec<Command> {
        config_set(self.early_changes()).into_iter().collect()
    }

    /// Commands that give each user's permissions to a disabled user `name`, and then delete it.
    pub(super) fn trial_commands(&self, name: &[u8]) -> Vec<Command> {
        let permissions = |user: &User| {
            let mut rules = user.rules();
            rules.retain(|rule| !rule.starts_with(b"#") && rule != b"on" && rule != b"nopass");
            set_user(name, rules)
        };
        let delete = (!self.users.is_empty()).then(|| command(&[b"ACL", b"DELUSER", name]));
        self.users.iter().map(permissions).chain(delete).collect()
    }

    pub(super) fn changes(&self) -> ConfigChanges {
        let mut users: Vec<String> =
            self.users.iter().map(|user| user.name().escape_ascii().to_string()).collect();
        users.sort();
        ConfigChanges { users, settings: self.rendered(None) }
    }

    pub(super) fn early_changes(&self) -> Vec<(String, String)> {
        self.rendered(Some(Phase::Early))
    }

    fn rendered(&self, only: Option<Phase>) -> Vec<(String, String)> {
        let settings = self.settings.iter().filter(|(phase, ..)| only.is_none_or(|only| only == *phase));
        settings.map(|(_, setting, value)| (setting.name.to_owned(), setting.kind.render(value))).collect()
    }
}

/// Whether anybody can log in as the user.
fn is_open(user: &User) -> bool {
    user.is_enabled() && user.needs_no_password()
}

/// Whether some password logs in as the user.
fn has_password(user: &User) -> bool {
    user.is_enabled() && user.rules().iter().any(|rule| rule.starts_with(b"#"))
}

/// Returns the user with further rules, or `None` if it would exceed the size limit of a user.
fn with_rules(user: &User, more: &[&[u8]]) -> Option<User> {
    let rules = user.rules();
    let rules: Vec<&[u8]> = rules.iter().map(Vec::as_slice).chain(more.iter().copied()).collect();
    User::from_rules(user.name(), &rules, false).ok()
}

fn set_user(name: &[u8], rules: Vec<Vec<u8>>) -> Command {
    [command(&[b"ACL", b"SETUSER", name, b"reset"]), rules].concat()
}

fn config_set(settings: Vec<(String, String)>) -> Option<Command> {
    let args: Command =
        settings.into_iter().flat_map(|(name, value)| [name, value].map(String::into_bytes)).collect();
    (!args.is_empty()).then(|| [command(&[b"CONFIG", b"SET"]), args].concat())
}

#[cfg(any(test, fuzzing))]
impl Cluster {
    /// A cluster whose user `default` has this password.
    pub(super) fn protected(password: &str) -> Cluster {
        let user = unrestricted_user(DEFAULT_USER, format!(">{password}").as_bytes());
        let users = BTreeMap::from([(DEFAULT_USER.to_vec(), user)]);
        Cluster { users, password: Some(password.into()), ..Cluster::default() }
    }

    /// Applies a plan, and logs in again as an import would.
    pub(super) fn apply(&mut self, plan: &Plan) {
        self.settings.extend(plan.settings.iter().map(|(_, setting, value)| (setting.name, value.clone())));
        self.users.extend(plan.users.iter().map(|user| (user.name().to_vec(), user.clone())));
        let password = self.password.as_deref().unwrap_or_default().as_bytes();
        if !self.users[&self.user].admits(password) {
            self.user = ADMIN_USER.into();
        }
    }
}

/// Checks that a source opens no login of a protected cluster, and that one plan is enough.
#[cfg(any(test, fuzzing))]
pub(super) fn assert_converges(source: &SourceConfig) {
    let mut cluster = Cluster::protected("the cluster's password");
    cluster.apply(&Plan::new(source, &cluster));
    assert!(!cluster.users.values().any(is_open), "the cluster still needs a password");
    assert!(Plan::new(source, &cluster).commands().is_empty(), "one plan is enough");
}
