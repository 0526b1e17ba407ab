//! The preview and the result of an undo, as text or as one JSON object.

use std::collections::BTreeMap;

use anyhow::anyhow;
use quorate_recovery::undo::{Fate, Plan, PlannedKey};
use serde_json::{Value, json};

use super::UndoArgs;
use crate::exit::Failure;
use crate::output;
use crate::replay::{Flush, format_time};

/// Without `--list`, the number of flushes that are shown, and of keys of each kind.
const LISTED_MAX: usize = 20;

pub(super) struct Report<'a> {
    args: &'a UndoArgs,
    /// The flushes that the search has found, newest first.
    flushes: Vec<Flush>,
    /// The errors of failed keys, by their position in the plan.
    errors: BTreeMap<usize, String>,
    /// The numbers of keys that were restored, and that were written, at the preview.
    restored_before: usize,
    written_before: usize,
    bytes_over_limit: Option<usize>,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a UndoArgs, flushes: Vec<Flush>) -> Self {
        Report {
            args,
            flushes,
            errors: BTreeMap::new(),
            restored_before: 0,
            written_before: 0,
            bytes_over_limit: None,
        }
    }

    pub(super) fn add_error(&mut self, key: usize, error: String) {
        self.errors.insert(key, error);
    }

    /// Shows what the undo would change.
    pub(super) fn preview(&mut self, plan: &Plan, bytes_over_limit: Option<usize>) {
        (self.restored_before, self.written_before) =
            (count(plan, Fate::Restored), count(plan, Fate::Written));
        self.bytes_over_limit = bytes_over_limit;
        if let Some(bytes) = bytes_over_limit {
            output::note(&format!(
                "warning: the keys would exceed maxmemory by about {bytes} bytes, so that other keys are evicted or \
                 writes are rejected; raise maxmemory first, or use --pattern\n"
            ));
        }
        if plan.keys().is_empty() && (self.args.db.is_some() || self.args.pattern.is_some()) {
            output::note(
                "warning: --db and --pattern select none of the keys, so there is nothing to restore\n",
            );
        }
        if self.args.json {
            if self.args.dry_run {
                output::line(&self.json(plan).to_string());
            }
            return;
        }
        if let Some(target) = plan.target() {
            let node = target.node.map(|node| format!(" on node {node}")).unwrap_or_default();
            let time = format_time(target.time_ms);
            output::line(&format!(
                "undo of {} at {time}{node} (position {})",
                target.command, target.position
            ));
        }
        output::line(&format!("to restore: {}", count_keys(count(plan, Fate::Pending))));
        self.list(plan, Fate::Pending);
        let written =
            if self.args.overwrite { "to overwrite" } else { "left alone (--overwrite restores them)" };
        if self.heading(plan, Fate::Written, &format!("written since, {written}")) {
            self.list(plan, Fate::Written);
        }
        self.heading(plan, Fate::Expired, "expired since");
        self.heading(plan, Fate::Restored, "already restored");
        self.heading(plan, Fate::Unchanged, "unchanged");
        self.list_other_flushes(plan);
    }

    fn list_other_flushes(&self, plan: &Plan) {
        let undone = plan.target().map(|target| target.position);
        let others: Vec<_> = self.flushes.iter().filter(|flush| Some(flush.position) != undone).collect();
        if !others.is_empty() {
            output::line("other flushes, which --command POSITION undoes:");
        }
        for flush in others.iter().take(self.listed_max()) {
            output::line(&format!("  {flush}"));
        }
        self.count_unlisted(others.len());
    }

    fn listed_max(&self) -> usize {
        if self.args.list { usize::MAX } else { LISTED_MAX }
    }

    fn count_unlisted(&self, all: usize) {
        if all > self.listed_max() {
            output::line(&format!("  and {} more (--list shows all)", all - self.listed_max()));
        }
    }

    /// Shows what the undo has changed. Fails if a key could not be restored as planned.
    pub(super) fn result(&self, plan: &Plan) -> Result<(), Failure> {
        if self.args.json {
            output::line(&self.json(plan).to_string());
        } else {
            output::line(&format!(
                "restored: {}",
                count_keys(count(plan, Fate::Restored) - self.restored_before)
            ));
            // The preview has listed them, unless clients have written more.
            let is_listed = count(plan, Fate::Written) == self.written_before;
            if self.heading(plan, Fate::Written, "written since, left alone") && !is_listed {
                self.list(plan, Fate::Written);
            }
            self.heading(plan, Fate::Expired, "expired since");
            self.heading(plan, Fate::Pending, "not yet restored");
            for (fate, heading) in
                [(Fate::Raced, "restored just after a client's write"), (Fate::Failed, "failed")]
            {
                if self.heading(plan, fate, heading) {
                    self.list(plan, fate);
                }
            }
        }
        match count(plan, Fate::Failed) + count(plan, Fate::Raced) {
            0 => Ok(()),
            keys => Err(anyhow!("{} could not be restored as planned", count_keys(keys)).into()),
        }
    }

    /// Prints the number of keys with a fate, unless there are none.
    fn heading(&self, plan: &Plan, fate: Fate, heading: &str) -> bool {
        let keys = count(plan, fate);
        if keys > 0 {
            output::line(&format!("{heading}: {}", count_keys(keys)));
        }
        keys > 0
    }

    fn list(&self, plan: &Plan, fate: Fate) {
        for (i, key) in with_fate(plan, fate).take(self.listed_max()) {
            let detail = match (self.errors.get(&i), key.expires_ms()) {
                (Some(error), _) => format!(": {error}"),
                _ if fate != Fate::Pending => String::new(),
                (None, Some(at)) => {
                    format!(" ({}, expires {})", key.type_name(), format_time(at.unsigned_abs()))
                }
                (None, None) => format!(" ({})", key.type_name()),
            };
            output::line(&format!("  db {} \"{}\"{detail}", key.db(), key.name().escape_ascii()));
        }
        self.count_unlisted(count(plan, fate));
    }

    fn json(&self, plan: &Plan) -> Value {
        let list = |fate| -> Vec<_> {
            let describe = |(i, key): (usize, &PlannedKey)| {
                let mut described = json!({ "db": key.db(), "key": key.name().escape_ascii().to_string() });
                if let Some(error) = self.errors.get(&i) {
                    described["error"] = json!(error);
                }
                described
            };
            with_fate(plan, fate).map(describe).collect()
        };
        let command = plan.target().map(|target| {
            json!({
                "name": target.command,
                "position": target.position.to_string(),
                "time_ms": target.time_ms,
                "node": target.node,
            })
        });
        let flushes = self.flushes.iter().map(|flush| {
            json!({
                "name": flush.command,
                "position": flush.position.to_string(),
                "time_ms": flush.time_ms,
                "node": flush.node,
                "db": flush.db,
                "keys": flush.keys,
            })
        });
        let mut object = json!({
            "command": command,
            "flushes": flushes.collect::<Vec<_>>(),
            "to_restore": count(plan, Fate::Pending),
            "restored": count(plan, Fate::Restored) - self.restored_before,
            "already_restored": self.restored_before,
            "expired": count(plan, Fate::Expired),
            "unchanged": count(plan, Fate::Unchanged),
            "bytes_over_maxmemory": self.bytes_over_limit.unwrap_or(0),
            "written_since": list(Fate::Written),
            "raced": list(Fate::Raced),
            "failed": list(Fate::Failed),
        });
        if self.args.list {
            object["keys"] = list(if self.args.dry_run { Fate::Pending } else { Fate::Restored }).into();
        }
        object
    }
}

fn with_fate(plan: &Plan, fate: Fate) -> impl Iterator<Item = (usize, &PlannedKey)> {
    plan.keys().iter().enumerate().filter(move |(_, key)| key.fate() == fate)
}

fn count(plan: &Plan, fate: Fate) -> usize {
    with_fate(plan, fate).count()
}

pub(super) fn count_keys(keys: usize) -> String {
    if keys == 1 { "1 key".to_owned() } else { format!("{keys} keys") }
}
