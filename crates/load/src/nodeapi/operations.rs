//! The operations of the workload model. Those that change transfers are in `transfers`, the rare ones in
//! `maintenance`.
//!
//! An operation sends one batch after another on one connection, like a server that handles an HTTP request. Writes are
//! recorded in the ledger with their outcome. A read that reveals a violation, such as an acknowledged transfer that is
//! missing, records it at once.

use std::io;
use std::rc::Rc;

use rand::RngExt;

use super::client::{Batch, Client};
use super::profile::Operation;
use crate::connection::Connection;

/// Tenants (access keys) of the site.
pub(super) const TENANTS: u64 = 20;
/// Folders of the site.
const FOLDERS: u64 = 200;
/// The one key whose name is known from the original.
pub(super) const CLUSTER_MASTER: &str = "skv:clmaster:str";
/// The most entries that a poller fetches at once.
const LIST_MAX: &str = "200";
/// Changes of a watched folder per batch.
const WATCH_CHANGES: u64 = 100;

/// Builds the model's key names from a prefix.
pub(super) struct KeyNames<'a>(pub(super) &'a str);

impl KeyNames<'_> {
    pub(super) fn sequence(&self) -> String {
        format!("{}xfer:seq:str", self.0)
    }
    pub(super) fn event_sequence(&self) -> String {
        format!("{}ev:seq:str", self.0)
    }
    pub(super) fn by_change(&self) -> String {
        format!("{}xfer:bymod:zset", self.0)
    }
    pub(super) fn of_tenant(&self, tenant: u64) -> String {
        format!("{}xfer:ak:{tenant}:zset", self.0)
    }
    pub(super) fn active(&self) -> String {
        format!("{}xfer:active:set", self.0)
    }
    pub(super) fn transfer(&self, id: &str) -> String {
        format!("{}xfer:{id}:hash", self.0)
    }
    pub(super) fn sessions(&self, id: &str) -> String {
        format!("{}xfer:{id}:sess:hash", self.0)
    }
    pub(super) fn files(&self, id: &str) -> String {
        format!("{}xfer:{id}:files:list", self.0)
    }
    pub(super) fn event(&self, number: u64) -> String {
        format!("{}ev:{number}:str", self.0)
    }
    pub(super) fn events(&self) -> String {
        format!("{}ev:idx:zset", self.0)
    }
    pub(super) fn tenant(&self, tenant: u64) -> String {
        format!("{}ak:{tenant}:hash", self.0)
    }
    pub(super) fn usage(&self, tenant: u64) -> String {
        format!("{}usage:{tenant}:hash", self.0)
    }
    pub(super) fn token_key(&self) -> String {
        format!("{}tokkey:xfer:str", self.0)
    }
    pub(super) fn permissions(&self, folder: u64) -> String {
        format!("{}perm:{folder}:hash", self.0)
    }
}

impl Client {
    /// Performs one operation.
    pub(super) async fn perform(&mut self, operation: Operation) -> io::Result<()> {
        match operation {
            Operation::Create => self.create().await,
            Operation::Poll => self.poll().await,
            Operation::Start => self.start().await,
            Operation::Progress => self.progress().await,
            Operation::Files => self.files().await,
            Operation::End => self.end().await,
            Operation::List => self.list().await,
            Operation::Events => self.events().await,
            Operation::Browse => self.browse().await,
            Operation::Token => self.token().await,
            Operation::Permit => self.permit().await,
            Operation::Heartbeat => self.heartbeat().await,
            Operation::Check => self.check().await,
            Operation::Watch => self.watch().await,
            Operation::Connect => self.connect().await,
            Operation::Reap => self.reap().await,
            Operation::Clean => self.clean().await,
            Operation::DeleteTenant => self.delete_tenant().await,
            Operation::Inspect => self.inspect().await,
        }
    }

    pub(super) fn keys(&self) -> KeyNames<'_> {
        KeyNames(self.site.prefix())
    }

    /// Returns the id of the transfer with this number.
    pub(super) fn id(&self, number: u64) -> String {
        format!("{}.{number}", self.site.plan().label)
    }

    /// Returns `bytes` of filler.
    pub(super) fn text(&mut self, bytes: usize) -> Vec<u8> {
        let from = self.rng.random_range(0..self.site.plan().site_filler.len() - bytes);
        self.site.plan().site_filler[from..from + bytes].to_vec()
    }

    /// Picks the ledger index of a transfer that was acknowledged and has not ended.
    pub(super) fn any_active(&mut self) -> Option<usize> {
        let active = self.site.state.borrow().active.len();
        (active > 0).then(|| {
            let at = self.rng.random_range(0..active);
            self.site.state.borrow().active[at]
        })
    }

    /// A: authenticates a request, and returns its tenant.
    pub(super) async fn authenticate(&mut self) -> io::Result<u64> {
        let tenant = self.rng.random_range(0..TENANTS);
        self.read(&["HGETALL", &self.keys().tenant(tenant)]).await?;
        Ok(tenant)
    }

    /// C: reads a transfer. An acknowledged transfer must exist on every node.
    async fn poll(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        let Some(index) = self.any_active() else { return Ok(()) };
        let (number, files) = {
            let state = self.site.state.borrow();
            let transfer = &state.ledger.transfers[index];
            (transfer.id, transfer.files.acknowledged)
        };
        let id = self.id(number);
        let with_files = self.rng.random_ratio(1, 4);
        let mut batch = Batch::reads();
        batch.add(&["HGETALL", &self.keys().transfer(&id)]);
        batch.add(&["HGETALL", &self.keys().sessions(&id)]);
        if with_files {
            batch.add(&["LRANGE", &self.keys().files(&id), "0", "999"]);
        }
        let replies = self.call(batch).await?;
        let node = &self.site.plan().target.addresses[self.address];
        let mut state = self.site.state.borrow_mut();
        if replies.get(0).error().is_none() && replies.get(0).elements() == 0 {
            state.ledger.record_violation(format!("{node}: transfer {id} was acknowledged but is missing"));
        }
        if with_files && replies.get(2).error().is_none() {
            let (seen, known) = (replies.get(2).elements() as u64, files.min(1000));
            if seen < known {
                let what = format!("{node}: transfer {id} has {seen} files, but {known} were acknowledged");
                state.ledger.record_violation(what);
            }
        }
        Ok(())
    }

    /// I: lists the transfers that changed since the last poll, and reads each.
    async fn list(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        let token = format!("({}", self.site.state.borrow().changes_token);
        let key = self.keys().by_change();
        let replies =
            self.read(&["ZRANGEBYSCORE", &key, &token, "+inf", "WITHSCORES", "LIMIT", "0", LIST_MAX]).await?;
        let items: Vec<_> = replies.get(0).items().filter_map(|item| item.string()).collect();
        let mut batch = Batch::reads();
        for pair in items.chunks(2) {
            batch.add(&["HGETALL", &self.keys().transfer(&String::from_utf8_lossy(pair[0]))]);
        }
        if let Some(score) = items.last().and_then(|score| std::str::from_utf8(score).ok()?.parse().ok()) {
            let mut state = self.site.state.borrow_mut();
            state.changes_token = state.changes_token.max(score);
        }
        self.call(batch).await?;
        Ok(())
    }

    /// J: reads the events since the last poll. Every listed event must exist.
    async fn events(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        let token = format!("({}", self.site.state.borrow().events_token);
        let key = self.keys().events();
        let replies = self.read(&["ZRANGEBYSCORE", &key, &token, "+inf", "LIMIT", "0", LIST_MAX]).await?;
        let numbers: Vec<u64> = replies.get(0).items().filter_map(|item| item.integer()).collect();
        let Some(last) = numbers.last() else { return Ok(()) };
        let keys: Vec<_> = numbers.iter().map(|number| self.keys().event(*number)).collect();
        let mut args = vec!["MGET"];
        args.extend(keys.iter().map(String::as_str));
        let replies = self.read(&args).await?;
        let node = &self.site.plan().target.addresses[self.address];
        let mut state = self.site.state.borrow_mut();
        state.events_token = state.events_token.max(*last);
        for (number, event) in numbers.iter().zip(replies.get(0).items()) {
            if event.is_null() {
                state.ledger.record_violation(format!("{node}: event {number} is listed but missing"));
            }
        }
        Ok(())
    }

    /// K: reads a folder and its ancestors' permissions. Four times in five, the listing is cached.
    async fn browse(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        let folder = self.rng.random_range(0..FOLDERS);
        let page = format!("{}dir:{folder}:0:str", self.site.prefix());
        let mut batch = Batch::reads();
        for above in 0..self.rng.random_range(3..9) {
            batch.add(&["HGETALL", &self.keys().permissions(folder / (above + 1))]);
        }
        batch.add(&["GET", &page]);
        self.call(batch).await?;
        if self.rng.random_range(0..5) > 0 {
            return Ok(());
        }
        let mut batch = Batch::writes();
        for file in 0..20 {
            let fid = format!("{}fid:{folder}-{file}:hash", self.site.prefix());
            batch.add(&["HMSET", &fid, "path", "/some/folder/and/a/file", "parent", &folder.to_string()]);
        }
        let list = 20_000 << self.rng.random_range(0..5_u32);
        let list = self.text(list);
        batch.add_bytes(&[b"SETEX", page.as_bytes(), b"300", &list]);
        self.call(batch).await?;
        Ok(())
    }

    /// L: creates a token for an upload or a download.
    async fn token(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        self.read(&["GET", &self.keys().token_key()]).await?;
        self.event().await
    }

    /// M: grants one permission and revokes another.
    async fn permit(&mut self) -> io::Result<()> {
        self.authenticate().await?;
        let permissions = self.keys().permissions(FOLDERS);
        let user = format!("user{}", self.rng.random_range(0..50));
        let mut batch = Batch::writes();
        batch.add(&["HSET", &permissions, &user, "edit"]);
        batch.add(&["HDEL", &permissions, &format!("user{}", self.rng.random_range(0..50))]);
        self.call(batch).await?;
        self.event().await
    }

    /// N: a host writes its heartbeat and reads the cluster's master.
    async fn heartbeat(&mut self) -> io::Result<()> {
        let host = self.rng.random_range(0..3);
        let mut batch = Batch::writes();
        batch.add(&["SET", &format!("{}node:{host}:hb", self.site.prefix()), "1", "EX", "15"]);
        batch.add(&["GET", CLUSTER_MASTER]);
        self.call(batch).await?;
        Ok(())
    }

    /// S: records a watched folder's changes, and keeps its latest snapshots.
    async fn watch(&mut self) -> io::Result<()> {
        let watch = self.rng.random_range(0..10);
        let hash = format!("{}watch:{watch}:hash", self.site.prefix());
        let snapshots = format!("{}watch:{watch}:snap:zset", self.site.prefix());
        let mut batch = Batch::writes();
        for _ in 0..WATCH_CHANGES {
            let path = format!("/watched/{}", self.rng.random_range(0..20_000));
            if self.rng.random_ratio(1, 10) {
                batch.add(&["HDEL", &hash, &path]);
            } else {
                batch.add(&["HMSET", &hash, &path, "12345 1700000000 0644"]);
            }
        }
        let snapshot = self.rng.random::<u64>().to_string();
        let time = self.site.worker.run.started.elapsed().as_millis().to_string();
        batch.add(&["ZADD", &snapshots, &time, &snapshot]);
        batch.add(&["ZREMRANGEBYRANK", &snapshots, "0", "-101"]);
        self.call(batch).await?;
        Ok(())
    }

    /// R: a load balancer's health check, with inline commands on a new connection.
    async fn check(&mut self) -> io::Result<()> {
        self.on_new_connection(async |client| {
            let mut batch = Batch::reads();
            for line in ["PING", "info replication", "QUIT"] {
                batch.add_inline(line);
            }
            client.call(batch).await?;
            Ok(())
        })
        .await
    }

    /// Opens a connection, authenticates one request, and closes it.
    async fn connect(&mut self) -> io::Result<()> {
        self.on_new_connection(async |client| client.authenticate().await.map(|_| ())).await
    }

    /// Runs `work` on a new connection to the same address, and closes it afterwards.
    pub(super) async fn on_new_connection(
        &mut self,
        work: impl AsyncFnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let site = Rc::clone(&self.site);
        let fresh = Connection::open(&site.plan().target, &site.plan().target.addresses[self.address]).await;
        let fresh = fresh.inspect_err(|_| site.worker.tally.borrow_mut().refused += 1)?;
        let kept = std::mem::replace(&mut self.connection, fresh);
        let result = work(self).await;
        let fresh = std::mem::replace(&mut self.connection, kept);
        site.worker.tally.borrow_mut().closed(&fresh);
        result
    }
}
