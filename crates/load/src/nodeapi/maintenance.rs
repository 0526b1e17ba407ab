//! The site's rare maintenance operations: reaping, cleanup, deleting a tenant, and inspection.
//!
//! Each is a burst of reads or deletes alongside the normal workload. They create the data that they delete under
//! separate names, so the data in the ledger is untouched.

use std::io;

use rand::RngExt;

use super::client::{Batch, Client};

/// Transfers that one cleanup creates and deletes.
const OLD_TRANSFERS: u64 = 100;
/// Transfers that one reaping inspects.
const REAPED_MAX: usize = 500;
/// Keys of a deleted tenant.
const TENANT_KEYS: u64 = 200;
/// `SCAN` calls that an administrator waits for.
const SCAN_CALLS_MAX: usize = 20;

impl Client {
    /// O: reads the status of each unfinished transfer.
    pub(super) async fn reap(&mut self) -> io::Result<()> {
        let replies = self.read(&["SMEMBERS", &self.keys().active()]).await?;
        let ids: Vec<String> =
            strings(replies.get(0).items().take(REAPED_MAX).filter_map(|item| item.string()));
        let mut batch = Batch::reads();
        for id in &ids {
            batch.add(&["HGET", &self.keys().transfer(id), "status"]);
        }
        self.call(batch).await?;
        Ok(())
    }

    /// P: deletes old transfers, with their related keys, and old events.
    pub(super) async fn clean(&mut self) -> io::Result<()> {
        let made = self.rng.random::<u64>();
        let index = format!("{}old:{made}:bymod:zset", self.site.prefix());
        let mut batch = Batch::writes();
        for number in 0..OLD_TRANSFERS {
            let id = format!("old:{made}.{number}");
            batch.add(&["HMSET", &self.keys().transfer(&id), "status", "completed", "spec", "{}"]);
            batch.add(&["RPUSH", &self.keys().files(&id), "a file", "another file"]);
            batch.add(&["ZADD", &index, &number.to_string(), &id]);
        }
        self.call(batch).await?;
        let count = OLD_TRANSFERS.to_string();
        let replies = self.read(&["ZRANGEBYSCORE", &index, "-inf", &count, "LIMIT", "0", &count]).await?;
        let ids = strings(replies.get(0).items().filter_map(|item| item.string()));
        let mut batch = Batch::writes();
        for id in &ids {
            batch.add(&["DEL", &self.keys().transfer(id)]);
            batch.add(&["DEL", &self.keys().sessions(id)]);
            batch.add(&["DEL", &self.keys().files(id)]);
            batch.add(&["ZREM", &index, id]);
        }
        batch.add(&["ZREMRANGEBYSCORE", &self.keys().events(), "-inf", "-1"]);
        self.call(batch).await?;
        Ok(())
    }

    /// Q: deletes all keys of one tenant, found with `SCAN`.
    pub(super) async fn delete_tenant(&mut self) -> io::Result<()> {
        let tenant = format!("{}gone:{}:", self.site.prefix(), self.rng.random::<u64>());
        let mut batch = Batch::writes();
        for number in 0..TENANT_KEYS {
            batch.add(&["HSET", &format!("{tenant}{number}:hash"), "field", "value"]);
        }
        self.call(batch).await?;
        let pattern = format!("{tenant}*");
        let mut cursor = "0".to_owned();
        loop {
            let scan = ["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"];
            let Some((next, found)) = self.scan(&scan).await? else { return Ok(()) };
            let mut batch = Batch::writes();
            for key in &found {
                batch.add(&["DEL", key]);
            }
            self.call(batch).await?;
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Sends one `SCAN`. Returns the next cursor and the keys, or `None` if it was rejected.
    async fn scan(&mut self, request: &[&str]) -> io::Result<Option<(String, Vec<String>)>> {
        let replies = self.read(request).await?;
        let mut parts = replies.get(0).items();
        let next = parts.next().and_then(|cursor| cursor.string());
        let found = parts.next().map(|found| strings(found.items().filter_map(|key| key.string())));
        Ok(next.map(|next| (String::from_utf8_lossy(next).into_owned(), found.unwrap_or_default())))
    }

    /// T: an administrator inspects the store.
    pub(super) async fn inspect(&mut self) -> io::Result<()> {
        let mut batch = Batch::reads();
        for request in [&["INFO"][..], &["DBSIZE"], &["CONFIG", "GET", "maxmemory"]] {
            batch.add(request);
        }
        self.call(batch).await?;
        let mut cursor = "0".to_owned();
        for _ in 0..SCAN_CALLS_MAX {
            let scan = ["SCAN", &cursor, "COUNT", "100"];
            let Some((next, found)) = self.scan(&scan).await? else { return Ok(()) };
            let mut batch = Batch::reads();
            for key in &found {
                batch.add(&["TYPE", key]);
                batch.add(&["TTL", key]);
            }
            self.call(batch).await?;
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
        Ok(())
    }
}

fn strings<'a>(items: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    items.map(|item| String::from_utf8_lossy(item).into_owned()).collect()
}
