//! An open file of a simulated disk. It outlives its name, but not its process.

use std::io::{self, IoSlice};

use super::{Inner, Inode, Operation, SimDisk};
use crate::disk::File;

pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) inode: u64,
    pub(super) epoch: u64,
}

impl SimFile {
    fn with<T>(
        &self,
        operation: Operation,
        body: impl FnOnce(&mut Inner, u64) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut inner = self.disk.inner.lock();
        if inner.epoch != self.epoch {
            return Err(io::Error::other("the process that opened this file has ended"));
        }
        if let Err(error) = inner.check_fault(operation) {
            if matches!(operation, Operation::Sync | Operation::Append) && !inner.powered_off {
                // The kernel reports the failure once and drops the dirty pages.
                if let Some(inode) = inner.inodes.get_mut(&self.inode) {
                    inode.dirty.clear();
                }
            }
            return Err(error);
        }
        body(&mut inner, self.inode)
    }

    fn sync(&self, operation: Operation) -> io::Result<()> {
        self.with(operation, |inner, id| {
            if inner.count_change() {
                return inner.check_power();
            }
            inode_mut(inner, id)?.sync();
            inner.counters.file_syncs += 1;
            Ok(())
        })
    }
}

fn inode_mut(inner: &mut Inner, id: u64) -> io::Result<&mut Inode> {
    inner.inodes.get_mut(&id).ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn to_usize(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge.into())
}

impl File for SimFile {
    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        let mut offset = to_usize(offset)?;
        self.with(Operation::Write, |inner, id| {
            let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
            let len = inode_mut(inner, id)?.current.len();
            inner.check_capacity((offset + bytes).saturating_sub(len) as u64)?;
            let inode = inode_mut(inner, id)?;
            for slice in slices {
                inode.write(offset, slice);
                offset += slice.len();
            }
            if inner.count_change() { inner.check_power() } else { Ok(()) }
        })
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let offset = to_usize(offset)?;
        self.with(Operation::Read, |inner, id| {
            let content = &inode_mut(inner, id)?.current;
            let from = content.get(offset..).unwrap_or_default();
            let count = from.len().min(buffer.len());
            for (to, from) in buffer.iter_mut().zip(from) {
                *to = *from;
            }
            Ok(count)
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync(Operation::Sync)
    }

    fn append_durably(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        self.write_at(offset, slices)?;
        self.sync(Operation::Append)
    }

    fn inode(&self) -> io::Result<u64> {
        Ok(self.inode)
    }

    fn len(&self) -> io::Result<u64> {
        self.with(Operation::Read, |inner, id| Ok(inode_mut(inner, id)?.current.len() as u64))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let bytes = to_usize(bytes)?;
        self.with(Operation::Write, |inner, id| {
            let inode = inode_mut(inner, id)?;
            inode.current.resize(bytes, 0);
            inode.length_dirty = true;
            if inner.count_change() { inner.check_power() } else { Ok(()) }
        })
    }

    fn zero_fill(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let zeros = vec![0; to_usize(bytes)?];
        self.write_at(offset, &[IoSlice::new(&zeros)])
    }
}
