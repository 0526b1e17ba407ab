//! Branches: the histories of a cluster whose disks were all rolled back.
//!
//! Such a cluster writes other entries at indexes that the archive already has, and the archive may hold the only copy
//! of the earlier ones. So the leader *closes* the cluster's directory, and continues in another. To readers, each
//! branch is a cluster of its own.
//!
//! The id of branch `n` is the cluster's id with `n` added to its first 16 bits. Every leader therefore finds the same
//! branch, even after an operator has moved the earlier ones away.
//!
//! Invariant: retention deletes nothing in a closed directory. The mark is a gap without an end, so that earlier versions
//! also take the archive to be ahead of their log, and neither upload nor delete.

use crate::model::cluster_of_directory;
use crate::{Archive, ClusterId, End, Error, Gap};

const BRANCH_SHIFT: u32 = 112;
/// The last entry of the gap that closes a directory.
pub(crate) const CLOSING_INDEX: u64 = i64::MAX as u64;

/// The directory to which a cluster uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The number of the branch, which is 0 until the first rollback.
    pub branch: u16,
    /// Its id.
    pub id: ClusterId,
    /// Its newest files.
    pub end: End,
}

/// The ids of a cluster's branches.
pub trait Branches {
    /// Returns the id of one of this cluster's branches.
    #[must_use]
    fn branch(self, number: u16) -> ClusterId;

    /// Returns which branch of `cluster` this is, if any.
    fn branch_of(self, cluster: ClusterId) -> Option<u16>;

    /// Returns the bits that all branches of a cluster share.
    fn stem(self) -> u128;
}

impl Branches for ClusterId {
    fn branch(self, number: u16) -> ClusterId {
        ClusterId(self.0.wrapping_add(u128::from(number) << BRANCH_SHIFT))
    }

    fn branch_of(self, cluster: ClusterId) -> Option<u16> {
        let distance = self.0.wrapping_sub(cluster.0);
        (self.stem() == cluster.stem()).then_some((distance >> BRANCH_SHIFT) as u16)
    }

    fn stem(self) -> u128 {
        self.0 & ((1 << BRANCH_SHIFT) - 1)
    }
}

impl Archive {
    /// Finds the branch that a cluster continues. It may not exist yet.
    ///
    /// # Errors
    /// The store is unreachable, or the directory or bucket does not exist.
    pub async fn head(&self, cluster: ClusterId) -> Result<Head, Error> {
        let mut head = Head { branch: 0, id: cluster, end: self.end(cluster).await? };
        if head.end.is_closed || head.end.next_index().is_none() {
            let newest = match self.branches(cluster).await {
                Ok(branches) => branches.last().copied().unwrap_or(0),
                // A cluster that was never rolled back needs no permission to list the root.
                Err(_) if !head.end.is_closed && self.end(cluster.branch(1)).await? == End::default() => 0,
                Err(error) => return Err(error),
            };
            if newest > 0 {
                let id = cluster.branch(newest);
                head = Head { branch: newest, id, end: self.end(id).await? };
            }
        }
        Ok(if head.end.is_closed { head.successor() } else { head })
    }

    /// Returns the numbers of the branches that have a directory, in ascending order.
    ///
    /// # Errors
    /// The store is unreachable, or the directory or bucket does not exist.
    pub async fn branches(&self, cluster: ClusterId) -> Result<Vec<u16>, Error> {
        let names = self.store.list_root().await?;
        let ids = names.iter().filter_map(|name| cluster_of_directory(name));
        let mut numbers: Vec<_> = ids.filter_map(|id| id.branch_of(cluster)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Closes a branch whose entries the cluster has lost, and returns the next.
    ///
    /// # Errors
    /// The store is unreachable.
    pub async fn close(&self, head: Head) -> Result<Head, Error> {
        self.put_gap(head.id, Gap { first: head.end.next_index().unwrap_or(0), last: CLOSING_INDEX }).await?;
        Ok(head.successor())
    }
}

impl Head {
    fn successor(self) -> Head {
        Head { branch: self.branch.wrapping_add(1), id: self.id.branch(1), end: End::default() }
    }
}
