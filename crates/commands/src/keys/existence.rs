//! Whether keys exist, what type they have, and removing them.

use quorate_resp::Reply;

use crate::{Args, Error, EventClass, Read, Write};

impl Write<'_> {
    /// Handles the deletion of a key that does not exist. While an undo runs, it changes the key's `WATCH` version, so
    /// that a conditional restore that is already in flight does not bring the key back.
    pub(crate) fn remove_missing(&mut self, key: &[u8]) {
        if self.now < self.state.settings.undo_until() {
            let version = self.version;
            self.db_mut().mark_removed(key, version);
        }
    }
}

/// `DEL key [key ...]` and `UNLINK key [key ...]`
///
/// The two are identical, because large values are never freed on the apply task.
pub(crate) fn del(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let mut removed = 0;
    for key in args.from(1) {
        if write.remove(key).is_some() {
            write.notify(EventClass::Generic, "del", key);
            removed += 1;
        } else {
            write.remove_missing(key);
        }
    }
    reply.integer(removed);
    Ok(())
}

/// `EXISTS key [key ...]`
///
/// A key given twice counts twice.
pub(crate) fn exists(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply.count(args.from(1).iter().filter(|key| read.peek(key).is_some()).count());
    Ok(())
}

/// `TOUCH key [key ...]`
///
/// Runs through the log, so that every node records the access. The keys do not count as modified.
pub(crate) fn touch(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (now, version) = (write.now, write.version);
    let db = write.db_mut();
    let found = args.from(1).iter().filter(|key| db.touch(key, now, version)).count();
    reply.count(found);
    Ok(())
}

/// `TYPE key`
pub(crate) fn type_of(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    reply.simple(read.peek(&args[1]).map_or("none", |entry| entry.value().type_name()));
    Ok(())
}
