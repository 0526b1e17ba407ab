//! A simulated in-memory disk that loses data that was not fsynced, for simulation and crash tests.
//!
//! It is harsher than a journalling file system on a device with a volatile cache:
//! - At a power cut, each unsynced sector and each length change is kept or lost independently.
//! - A prefix of the unsynced directory changes survives, because journals keep their order.
//! - A failed fsync drops the dirty pages: a later successful fsync does not write them.
//!
//! The seed determines every outcome. Power can be cut during the n-th operation.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use self::file::SimFile;
use super::{Disk, File, LockGuard};

mod file;

/// Unit of loss at a power cut, in bytes.
const SECTOR_BYTES: usize = 512;

/// A simulated disk. Clones are handles to the same disk; it survives its users as a real one does.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

/// Kinds of operations that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writing bytes, lengths or zeros.
    Write,
    /// Reading bytes.
    Read,
    /// Any fsync of a file.
    Sync,
    /// Only the fsync of a durable append. Background threads also fsync files while preallocating them.
    Append,
    /// Creating, renaming or removing a file, or fsyncing a directory.
    Name,
}

/// Operation counts of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Operations that change something: a power cut can be placed at each.
    pub changes: u64,
    /// Successful syncs of files.
    pub file_syncs: u64,
}

#[derive(Default)]
struct Inner {
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Directory changes since the last fsync of their directory, in order.
    name_changes: Vec<NameChange>,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    /// The files that were opened, with their inodes.
    handles: Vec<(u64, Weak<SimFile>)>,
    /// The state of a [`SplitMix64`], which has no `Default`.
    rng_state: [u8; 8],
    /// Incremented at each restart, which invalidates open files.
    epoch: u64,
    powered_off: bool,
    cut_after: Option<u64>,
    faults: Vec<(Operation, u64, io::ErrorKind)>,
    capacity_bytes: Option<u64>,
    locks: BTreeMap<String, u64>,
    next_lock: u64,
    counters: Counters,
}

#[derive(Clone)]
enum NameChange {
    Set(String, u64),
    Rename(String, String),
    Remove(String),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Set(path, inode) => {
                names.insert(path.clone(), *inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn is_in(&self, dir: &str) -> bool {
        let (Self::Set(path, _) | Self::Rename(path, _) | Self::Remove(path)) = self;
        super::parent_dir(path) == dir
    }
}

#[derive(Clone, Default)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
    length_dirty: bool,
}

impl SimDisk {
    /// An empty disk whose losses follow `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { inner: Arc::new(Mutex::new(Inner { rng_state: seed.to_le_bytes(), ..Inner::default() })) }
    }

    /// Cuts the power during the `changes`-th changing operation from now (0: the next one). It and every later
    /// operation fail until [`Self::restart`].
    pub fn cut_power_after(&self, changes: u64) {
        self.inner.lock().cut_after = Some(changes);
    }

    /// Cuts the power, now.
    pub fn cut_power(&self) {
        self.inner.lock().powered_off = true;
    }

    /// Cancels scheduled power cuts and faults.
    pub fn clear_faults(&self) {
        let mut inner = self.inner.lock();
        inner.cut_after = None;
        inner.faults.clear();
    }

    /// Whether the power is off.
    #[must_use]
    pub fn is_powered_off(&self) -> bool {
        self.inner.lock().powered_off
    }

    /// Cuts the power if it is on, then restarts the disk. Unsynced data may be lost, and locks are released.
    pub fn restart(&self) {
        self.inner.lock().restart();
    }

    /// Simulates a process crash: no data is lost, open files become invalid, and locks are released.
    pub fn restart_process(&self) {
        let mut inner = self.inner.lock();
        inner.epoch += 1;
        inner.locks.clear();
        inner.faults.clear();
    }

    /// Makes one operation of this kind fail, after `skip` successful ones.
    pub fn fail(&self, operation: Operation, skip: u64, error: io::ErrorKind) {
        self.inner.lock().faults.push((operation, skip, error));
    }

    /// Limits the bytes of all files together.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.inner.lock().capacity_bytes = bytes;
    }

    /// Returns the operation counts.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.inner.lock().counters
    }

    /// Bytes of all files together.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.inner.lock().used_bytes()
    }

    /// Bytes of the deleted files that are still open. Only a real disk counts them as used.
    #[must_use]
    pub fn deleted_open_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        let is_open = |id: u64| inner.handles.iter().any(|(of, file)| *of == id && file.strong_count() > 0);
        let is_held = |id: u64| is_open(id) && !inner.names.values().any(|named| *named == id);
        inner.inodes.iter().filter(|(id, _)| is_held(**id)).map(|(_, inode)| inode.current.len() as u64).sum()
    }

    /// Flips the bits of `mask` in one byte (bit rot). Returns false if there is no such byte.
    pub fn corrupt(&self, path: &str, offset: usize, mask: u8) -> bool {
        let mut inner = self.inner.lock();
        let Some(inode) = inner.names.get(path).copied() else { return false };
        let Some(inode) = inner.inodes.get_mut(&inode) else { return false };
        let Some(byte) = inode.current.get_mut(offset) else { return false };
        *byte ^= mask;
        if let Some(byte) = inode.durable.get_mut(offset) {
            *byte ^= mask;
        }
        true
    }

    /// Returns a disk image: the current content of all files.
    #[must_use]
    pub fn image(&self) -> BTreeMap<String, Vec<u8>> {
        let inner = self.inner.lock();
        let content = |inode| inner.inodes.get(inode).map(|inode| inode.current.clone()).unwrap_or_default();
        inner.names.iter().map(|(path, inode)| (path.clone(), content(inode))).collect()
    }

    /// Durably replaces all files with an image. The disk must not be in use.
    pub fn restore_image(&self, image: &BTreeMap<String, Vec<u8>>) {
        let mut inner = self.inner.lock();
        inner.restart();
        inner.names.clear();
        inner.durable_names.clear();
        inner.inodes.clear();
        drop(inner);
        for (path, content) in image {
            self.put(path, content);
        }
    }

    /// Durably unlinks all files, as a clean-up job would. Open files stay usable.
    pub fn delete_all(&self) {
        let mut inner = self.inner.lock();
        inner.names.clear();
        inner.durable_names.clear();
        inner.name_changes.clear();
    }

    /// The current content of a file.
    #[must_use]
    pub fn content(&self, path: &str) -> Option<Vec<u8>> {
        let inner = self.inner.lock();
        let inode = inner.names.get(path)?;
        inner.inodes.get(inode).map(|inode| inode.current.clone())
    }

    /// Durably creates a file with this content.
    pub fn put(&self, path: &str, content: &[u8]) {
        let mut inner = self.inner.lock();
        let id = inner.add_inode();
        inner
            .inodes
            .insert(id, Inode { current: content.to_vec(), durable: content.to_vec(), ..Inode::default() });
        inner.names.insert(path.to_owned(), id);
        inner.durable_names.insert(path.to_owned(), id);
    }
}

impl Inner {
    fn add_inode(&mut self) -> u64 {
        self.next_inode += 1;
        self.inodes.insert(self.next_inode, Inode::default());
        self.next_inode
    }

    fn add_handle(&mut self, disk: &SimDisk, inode: u64) -> Arc<SimFile> {
        let file = Arc::new(SimFile { disk: disk.clone(), inode, epoch: self.epoch });
        self.handles.retain(|(_, file)| file.strong_count() > 0);
        self.handles.push((inode, Arc::downgrade(&file)));
        file
    }

    fn next_random(&mut self) -> u64 {
        let mut rng = SplitMix64::from_seed(self.rng_state);
        let value = rng.next_u64();
        self.rng_state = rng.state();
        value
    }

    fn used_bytes(&self) -> u64 {
        let inodes = self.names.values().filter_map(|inode| self.inodes.get(inode));
        inodes.map(|inode| inode.current.len() as u64).sum()
    }

    fn check_capacity(&self, more_bytes: u64) -> io::Result<()> {
        match self.capacity_bytes {
            Some(capacity) if more_bytes > 0 && self.used_bytes().saturating_add(more_bytes) > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    fn check_power(&self) -> io::Result<()> {
        if self.powered_off {
            return Err(io::Error::other("the power is off"));
        }
        Ok(())
    }

    fn check_fault(&mut self, operation: Operation) -> io::Result<()> {
        self.check_power()?;
        let mut failed = None;
        self.faults.retain_mut(|(kind, skip, error)| {
            if *kind != operation && (*kind, operation) != (Operation::Sync, Operation::Append) {
                return true;
            }
            if *skip == 0 {
                failed = failed.or(Some(*error));
                return false;
            }
            *skip -= 1;
            true
        });
        failed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Counts a changing operation. True if the power goes off during it.
    fn count_change(&mut self) -> bool {
        self.counters.changes += 1;
        match &mut self.cut_after {
            Some(0) => {
                self.cut_after = None;
                self.powered_off = true;
                true
            }
            Some(left) => {
                *left -= 1;
                false
            }
            None => false,
        }
    }

    fn change_name(&mut self, change: NameChange) -> io::Result<()> {
        change.apply(&mut self.names);
        self.name_changes.push(change);
        if self.count_change() { self.check_power() } else { Ok(()) }
    }

    fn restart(&mut self) {
        let survive = self.next_random() as usize % (self.name_changes.len() + 1);
        for change in std::mem::take(&mut self.name_changes).into_iter().take(survive) {
            change.apply(&mut self.durable_names);
        }
        self.names = self.durable_names.clone();
        let ids: Vec<u64> = self.inodes.keys().copied().collect();
        for id in ids {
            let Some(mut inode) = self.inodes.remove(&id) else { continue };
            if self.names.values().any(|named| *named == id) {
                self.lose_unsynced(&mut inode);
                self.inodes.insert(id, inode);
            }
        }
        self.epoch += 1;
        self.powered_off = false;
        self.cut_after = None;
        self.faults.clear();
        self.locks.clear();
    }

    fn lose_unsynced(&mut self, inode: &mut Inode) {
        let keeps_length = inode.length_dirty && self.next_random().is_multiple_of(2);
        // Some power cuts lose or keep everything: the extremes find different bugs than mixtures do.
        let mode = self.next_random() % 4;
        let mut result = inode.durable.clone();
        if keeps_length {
            result.resize(inode.current.len(), 0);
        }
        for sector in std::mem::take(&mut inode.dirty) {
            let keeps = match mode {
                0 => false,
                1 => true,
                _ => self.next_random().is_multiple_of(2),
            };
            let start = sector * SECTOR_BYTES;
            let end = (start + SECTOR_BYTES).min(result.len()).min(inode.current.len());
            if let (true, Some(from), Some(to)) =
                (keeps, inode.current.get(start..end), result.get_mut(start..end))
            {
                to.copy_from_slice(from);
            }
        }
        inode.length_dirty = false;
        inode.durable.clone_from(&result);
        inode.current = result;
    }
}

impl Inode {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if end > self.current.len() {
            self.current.resize(end, 0);
            self.length_dirty = true;
        }
        if let Some(to) = self.current.get_mut(offset..end) {
            to.copy_from_slice(bytes);
        }
        self.dirty.extend(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    }

    fn sync(&mut self) {
        let old_len = self.durable.len();
        self.durable.resize(self.current.len(), 0);
        for sector in std::mem::take(&mut self.dirty) {
            let start = sector * SECTOR_BYTES;
            let end = (start + SECTOR_BYTES).min(self.current.len());
            if let (Some(from), Some(to)) = (self.current.get(start..end), self.durable.get_mut(start..end)) {
                to.copy_from_slice(from);
            }
        }
        debug_assert!(self.length_dirty || old_len == self.current.len());
        self.length_dirty = false;
    }
}

impl Disk for SimDisk {
    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let mut inner = self.inner.lock();
        inner.check_fault(Operation::Name)?;
        let inode = inner.add_inode();
        inner.change_name(NameChange::Set(path.to_owned(), inode))?;
        Ok(inner.add_handle(self, inode))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let mut inner = self.inner.lock();
        inner.check_power()?;
        let inode = inner.names.get(path).copied().ok_or(io::ErrorKind::NotFound)?;
        Ok(inner.add_handle(self, inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.check_fault(Operation::Name)?;
        if !inner.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        inner.change_name(NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.check_fault(Operation::Name)?;
        if !inner.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        inner.change_name(NameChange::Remove(path.to_owned()))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let inner = self.inner.lock();
        inner.check_power()?;
        let here = inner.names.keys().filter(|path| super::parent_dir(path) == dir);
        Ok(here.map(|path| path.rsplit('/').next().unwrap_or(path).to_owned()).collect())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.check_fault(Operation::Name)?;
        if inner.count_change() {
            return inner.check_power();
        }
        let changes = std::mem::take(&mut inner.name_changes);
        for change in changes {
            if change.is_in(dir) {
                change.apply(&mut inner.durable_names);
            } else {
                inner.name_changes.push(change);
            }
        }
        Ok(())
    }

    fn lock(&self, path: &str, _content: &[u8]) -> io::Result<Box<dyn LockGuard>> {
        let mut inner = self.inner.lock();
        inner.check_power()?;
        if inner.locks.contains_key(path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        inner.next_lock += 1;
        let token = inner.next_lock;
        inner.locks.insert(path.to_owned(), token);
        Ok(Box::new(SimLock { disk: self.clone(), path: path.to_owned(), token }))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let inner = self.inner.lock();
        inner.check_power()?;
        Ok(inner.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(inner.used_bytes())))
    }

    fn folder(&self) -> Option<&Path> {
        None
    }
}

struct SimLock {
    disk: SimDisk,
    path: String,
    token: u64,
}

impl LockGuard for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut inner = self.disk.inner.lock();
        if inner.locks.get(&self.path) == Some(&self.token) {
            inner.locks.remove(&self.path);
        }
    }
}

#[cfg(test)]
mod tests;
