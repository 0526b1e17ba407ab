//! Backups: one node's snapshot at one position of the log, as a file of its own; and new clusters made from one.
//!
//! ```text
//! backup:   barrier ─► snapshot of this node ─► its file, as it is, by offset ─► the caller
//! restore:  file ─► every checksum, every value ─► state without the old cluster's connections ─► a new data directory
//! ```
//!
//! A backup is a snapshot file: complete, checksummed block by block, and never changed. Restoring makes the first
//! snapshot of a cluster that never was before: the state, at the index that it had, under term 0, with the members of
//! the new cluster. Each of its nodes is restored from the same file; the cluster's id holds a mark of what it was made
//! from, so that nodes with different beginnings do not take each other for members of one cluster.
//!
//! What it leaves to others: bytes and checksums of the file (`quorate_storage`), what the blocks mean
//! (`quorate_commands`, `state::machine`).
//!
//! Invariants: a backup holds everything that was acknowledged before it was asked for; nothing is written into a
//! directory that holds anything; the directory belongs to a cluster only once its state is durable.
//!
//! Called by: the admin API (`Node::backup`), the command line (`verify`, `restore`), which runs no node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{State, StateDecoder};
use quorate_keyspace::Seed;
use quorate_raft::{LeaderId, LogId, Members, NodeId, NodeInfo, snapshot_membership};
use quorate_storage::{
    DataDir, DataDirOptions, LogEngineKind, LogOptions, RealDisk, SnapshotId, SnapshotInfo, SnapshotReader,
};

use crate::log::origins::Origins;
use crate::membership::admin::{Backup, Refusal, RefusalKind};
use crate::membership::level;
use crate::membership::rules;
use crate::node::options::Components;
use crate::node::{Node, REMOVED};
use crate::requests::group::Failure;
use crate::state::machine::{self, Replicated};
use crate::state::voter_memory::VoterMemory;

mod recover;

pub use self::recover::{RecoverError, Recovered, Recovery};

/// What is in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// Its name: position and checksums.
    pub id: String,
    /// The last entry of the log that it includes.
    pub index: u64,
    /// The agreed time of that entry, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// What the state holds, if it was looked at.
    pub state: Option<Counts>,
}

/// What a state holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    /// Keys of all databases, expired ones included.
    pub keys: u64,
    /// Users, `default` included.
    pub users: u64,
}

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read, or is not what was written; it says at which byte. Or the new directory cannot be
    /// written.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// Every checksum is right, and a value cannot be read: a version that this program does not know, or a fault.
    #[error("{file}: cannot read the snapshot: {reason}")]
    State {
        /// The file.
        file: String,
        /// What is wrong.
        reason: String,
    },
    /// A restore makes a new node. It changes none that exists.
    #[error("{0} is not empty: restore the backup into a new or empty directory")]
    NotEmpty(PathBuf),
    /// The node's number is not among its peers.
    #[error("node {0} is not listed in peers")]
    NotAPeer(u32),
    /// The given cluster was made from something else.
    #[error(
        "cluster {given} was restored from another backup, or with different peers or flags; use the same \
         backup, peers and flags on all nodes"
    )]
    OtherCluster {
        /// The id that was given.
        given: String,
    },
}

impl BackupError {
    /// Whether the file is whole, as far as one can tell, and something else than a backup.
    #[must_use]
    pub fn is_other_file(&self) -> bool {
        matches!(self, Self::Storage(quorate_storage::Error::Foreign { .. }))
    }
}

/// The file of a backup, open.
pub struct BackupFile(SnapshotReader);

impl BackupFile {
    /// Its length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.info().file_bytes
    }

    /// Bytes at an offset; fewer at the end, none beyond it. Reads the disk.
    ///
    /// # Errors
    /// As the operating system says.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> std::io::Result<Bytes> {
        self.0.read_at(offset, bytes_max).map_err(std::io::Error::other)
    }
}

fn reject(kind: RefusalKind, detail: impl Into<String>) -> Refusal {
    Refusal { kind, detail: detail.into() }
}

impl Node {
    /// Takes a snapshot of this node that holds everything that was acknowledged anywhere before the call. Its file can
    /// be read with [`Node::open_backup`] until two newer ones were taken.
    ///
    /// # Errors
    /// There is no leader, no room, or the node does not run.
    pub async fn backup(&self) -> Result<Backup, Refusal> {
        let unavailable = |text: &str| reject(RefusalKind::Unavailable, text);
        let running = self.inner.running.get().ok_or_else(|| unavailable("the node is starting"))?;
        if self.inner.is_removed() {
            return Err(unavailable(REMOVED));
        }
        running.read_index.wait(false).await.map_err(|failure| match failure {
            Failure::Refused(text) => unavailable(&text),
            Failure::Unknown => unavailable("the node is stopping"),
        })?;
        let taken = running.cluster.take_snapshot().await.map_err(|error| unavailable(&error.to_string()))?;
        let snapshots = self.inner.snapshots().ok_or_else(|| unavailable("the node is stopping"))?;
        let newest = snapshots.list().into_iter().next();
        let info =
            newest.filter(|info| info.manifest.last_log_id.is_some_and(|last| last.index >= taken.index));
        let info = info.ok_or_else(|| {
            reject(RefusalKind::Internal, "the snapshot was deleted before it could be read; try again")
        })?;
        let contents = contents(&info, None);
        Ok(Backup {
            id: contents.id,
            index: contents.index,
            time_ms: contents.time_ms,
            bytes: contents.bytes,
        })
    }

    /// Opens the file of a backup; it stays readable while it is open.
    ///
    /// # Errors
    /// There is none of that name, or none any more.
    pub fn open_backup(&self, id: &str) -> Result<BackupFile, Refusal> {
        let missing = |error: quorate_storage::Error| reject(RefusalKind::NotFound, error.to_string());
        let snapshots = self
            .inner
            .snapshots()
            .ok_or_else(|| reject(RefusalKind::Unavailable, "the node is not running"))?;
        let id = SnapshotId::parse(id).map_err(missing)?;
        snapshots.open_snapshot(&id).map(BackupFile).map_err(missing)
    }
}

fn contents(info: &SnapshotInfo, state: Option<&State>) -> Contents {
    let counts =
        |state: &State| Counts { keys: state.capture().len() as u64, users: state.users.len() as u64 };
    Contents {
        id: info.id.to_string(),
        index: info.manifest.last_log_id.map_or(0, |last| last.index),
        time_ms: info.manifest.created_ms,
        bytes: info.file_bytes,
        state: state.map(counts),
    }
}

/// Checks every checksum of a backup, and that every value in it can be read, which takes the memory that its data
/// takes in a node. With `checksums_only` it takes none.
///
/// # Errors
/// The first thing that is wrong, and at which byte.
pub fn verify(file: &Path, checksums_only: bool) -> Result<Contents, BackupError> {
    let mut reader = SnapshotReader::open_file(file)?;
    reader.verify()?;
    if checksums_only {
        return Ok(contents(reader.info(), None));
    }
    let replicated = read(file, &mut reader)?;
    Ok(contents(reader.info(), Some(&replicated.state)))
}

/// The state of a backup, without what belonged to connections of the nodes that it was taken of.
fn read(file: &Path, reader: &mut SnapshotReader) -> Result<Replicated, BackupError> {
    let invalid = |reason: String| BackupError::State { file: file.display().to_string(), reason };
    let head = reader.next_block()?.ok_or_else(|| invalid("the snapshot is empty".to_owned()))?;
    let mut replicated = machine::decode_head(&head).ok_or_else(|| {
        invalid("the snapshot header has an unknown version; use a newer binary".to_owned())
    })?;
    if replicated.level > level::LEVEL {
        return Err(invalid(format!(
            "the snapshot has feature level {}, but this binary supports only up to {}; use a newer binary",
            replicated.level,
            level::LEVEL
        )));
    }
    let mut decoder = StateDecoder::new();
    while let Some(block) = reader.next_block()? {
        decoder.push(&block).map_err(|error| invalid(error.to_string()))?;
    }
    replicated.state = decoder.finish_without_connections().map_err(|error| invalid(error.to_string()))?;
    Ok(replicated)
}

/// How a node of a new cluster is made from a backup.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The new node's data directory; empty, or not there yet.
    pub data_dir: PathBuf,
    /// The node's number.
    pub number: u32,
    /// Peer addresses by number, this node's included: all of them will vote.
    pub peers: BTreeMap<u32, String>,
    /// The new cluster's id as the first node's restore told it; none makes a new one.
    pub cluster: Option<u128>,
    /// Whether users and passwords are taken over.
    pub users: bool,
    /// Whether cluster settings are taken over.
    pub settings: bool,
    /// The log's format on disk.
    pub log_engine: LogEngineKind,
    /// Size of one log segment.
    pub segment_bytes: u64,
}

/// What a restore made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The id of the new cluster; the restore of its other nodes is told it.
    pub cluster: u128,
    /// What was restored.
    pub contents: Contents,
}

impl Restore {
    /// Makes the data directory of one node of a new cluster.
    ///
    /// # Errors
    /// Nothing is written unless the whole backup can be read. If writing fails, the directory is of no cluster and has
    /// to be removed.
    pub fn from_file(&self, file: &Path) -> Result<Restored, BackupError> {
        if !self.peers.contains_key(&self.number) {
            return Err(BackupError::NotAPeer(self.number));
        }
        let io = |error: std::io::Error| quorate_storage::Error::Io {
            action: "make",
            path: self.data_dir.display().to_string(),
            source: error,
        };
        if !RealDisk::is_blank(&self.data_dir).map_err(io)? {
            return Err(BackupError::NotEmpty(self.data_dir.clone()));
        }
        let mut reader = SnapshotReader::open_file(file)?;
        reader.verify()?;
        let cluster = self.cluster_id(reader.info())?;
        let mut replicated = read(file, &mut reader)?;
        if !self.users {
            replicated.state.forget_users();
        }
        if !self.settings {
            replicated.state.forget_settings();
        }
        replicated.origins = Origins::default();
        // The new nodes report their own limits.
        replicated.memory = VoterMemory::default();
        replicated.highest_ids =
            self.peers.keys().map(|number| (*number, rules::first_id(*number))).collect();

        let disk = Arc::new(RealDisk::new(&self.data_dir).map_err(io)?);
        let options = DataDirOptions {
            log: LogOptions { segment_bytes: self.segment_bytes, ..LogOptions::default() },
            engine: self.log_engine,
            ..DataDirOptions::new(rules::first_id(self.number))
        };
        let mut directory = DataDir::open(disk, options)?;
        let info = self.write(&replicated, reader.info(), &directory)?;
        // From here on it is a node of the new cluster.
        directory.set_cluster_id(cluster)?;
        Ok(Restored {
            cluster,
            contents: Contents {
                id: info.id.to_string(),
                ..contents(reader.info(), Some(&replicated.state))
            },
        })
    }

    fn write(
        &self,
        replicated: &Replicated,
        old: &SnapshotInfo,
        directory: &DataDir,
    ) -> Result<SnapshotInfo, BackupError> {
        let index = old.manifest.last_log_id.map_or(0, |last| last.index);
        // Before every term in which anybody can be elected.
        let position = LogId { leader: LeaderId { term: 0, node: 0 }, index };
        let members = self.members();
        let mut writer = directory.snapshots.create()?;
        writer.write_block(&machine::encode_head(replicated))?;
        for block in replicated.state.capture().encode() {
            writer.write_block(&block)?;
        }
        let membership = snapshot_membership(Some(position), &members);
        Ok(writer.finish(Some(position), membership.into(), old.manifest.created_ms)?)
    }

    /// All peers, as voters. Where else they listen each tells itself when it starts.
    fn members(&self) -> Members {
        let node = |(number, peer): (&u32, &String)| {
            let info = NodeInfo { number: *number, peer: peer.clone(), ..NodeInfo::default() };
            (rules::first_id(*number), info)
        };
        let nodes: BTreeMap<NodeId, NodeInfo> = self.peers.iter().map(node).collect();
        Members { voters: vec![nodes.keys().copied().collect()], learners: BTreeSet::new(), nodes }
    }

    /// The new cluster's id: chance, and in its last 32 bits a mark of what all its nodes must have in common.
    fn cluster_id(&self, backup: &SnapshotInfo) -> Result<u128, BackupError> {
        let inputs = format!("{} {:?} {} {}", backup.id, self.peers, self.users, self.settings);
        // Any fixed seed will do: this is a checksum, not a hash table.
        let fingerprint = u128::from(Seed(*b"quorate restored").hash(inputs.as_bytes()) as u32);
        let with_fingerprint = |id: u128| (id & !u128::from(u32::MAX)) | fingerprint;
        match self.cluster {
            Some(given) if with_fingerprint(given) == given => Ok(given),
            Some(given) => Err(BackupError::OtherCluster { given: format!("{given:032x}") }),
            None => {
                let seeds = Components::real().seeds;
                Ok(with_fingerprint((u128::from(seeds()) << 64 | u128::from(seeds())).max(1 << 32)))
            }
        }
    }
}
