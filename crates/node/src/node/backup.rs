//! Backup, restore and recovery.
//!
//! ```text
//! backup:   read index ─► snapshot of this node ─► the caller reads its file by offset
//! restore:  file ─► verify checksums and values ─► drop the old cluster's connections ─► a new data directory
//! ```
//!
//! A backup is an immutable snapshot file with a checksum per block. It includes every write that was acknowledged
//! before it was requested. If the volume cannot hold that file, [`Node::stream_backup`] encodes it from memory.
//!
//! A restore creates the first snapshot of a new cluster: the same state and index, with term 0 and the new members.
//! Restore every node from the same file. The cluster id includes a fingerprint of the backup and the restore options,
//! so nodes that were restored differently cannot join each other.
//!
//! A restore writes only to an empty directory, and assigns it to the cluster only after the state is durable.
//!
//! ```no_run
//! # async fn run(node: quorate::Node) -> Result<(), Box<dyn std::error::Error>> {
//! use std::io::Write;
//!
//! let source = node.open_backup(&node.backup().await?.id)?;
//! let mut file = std::fs::File::create("quorate.backup")?;
//! for offset in (0..source.bytes()).step_by(1 << 20) {
//!     file.write_all(&source.read_at(offset, 1 << 20)?)?;
//! }
//! file.sync_all()?;
//! println!("{:?}", quorate::backup::verify("quorate.backup".as_ref(), false)?);
//! # Ok(()) }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{State, StateDecoder};
use quorate_keyspace::Seed;
use quorate_raft::{LeaderId, LogId, Members, NodeId, NodeInfo, snapshot_membership};
use quorate_storage::{
    DataDir, DataDirOptions, LogEngineKind, LogOptions, RealDisk, SnapshotId, SnapshotInfo, SnapshotReader,
    SnapshotStore, SnapshotWriter, Staged,
};

use crate::log::origins::Origins;
use crate::membership::admin::{Backup, Refusal, RefusalKind};
use crate::membership::level;
use crate::membership::rules;
use crate::node::Node;
use crate::node::options::Components;
use crate::state::machine::{self, Replicated};
use crate::state::voter_memory::VoterMemory;

mod recover;
mod stage;
mod stream;

pub use self::recover::{RecoverError, Recovered, Recovery};
pub use self::stream::BackupStream;
#[doc(hidden)]
pub use {
    self::stage::{RestoreReport, RestoreSource, Stage},
    crate::membership::lineage::Lineage,
};

/// A summary of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// Its id, made of its log position and checksums.
    pub id: String,
    /// The last entry of the log that it includes.
    pub index: u64,
    /// The cluster time of that entry, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// The counts of keys and users, if the values were decoded.
    pub state: Option<Counts>,
}

/// The numbers of keys and users in a backup.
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
    /// The file is unreadable or corrupt (the error gives the offset), or the new directory cannot be written.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// The checksums are valid, but a value cannot be decoded: its version is unknown, or there is a bug.
    #[error("{file}: cannot read the snapshot: {reason}")]
    State {
        /// The file.
        file: String,
        /// The decoding error.
        reason: String,
    },
    /// The data directory is not empty. A restore never modifies an existing node.
    #[error("{0} is not empty: restore the backup into a new or empty directory")]
    NotEmpty(PathBuf),
    /// The node's number is not among its peers.
    #[error("node {0} is not listed in peers")]
    NotAPeer(u32),
    /// The given cluster was restored from another backup, or with other options.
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
    /// Returns whether the file is not a backup at all, as opposed to a corrupt one.
    #[must_use]
    pub fn is_other_file(&self) -> bool {
        matches!(self, Self::Storage(quorate_storage::Error::Foreign { .. }))
    }

    /// Returns whether another process has locked the data directory.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Storage(quorate_storage::Error::Locked { .. }))
    }
}

/// An open backup file.
pub struct BackupFile(SnapshotReader);

impl BackupFile {
    /// Verifies every checksum. Blocks on the disk.
    #[doc(hidden)]
    pub fn verify(&self) -> std::io::Result<()> {
        self.0.verify().map_err(std::io::Error::other)
    }

    /// Returns the file's length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.info().file_bytes
    }

    /// Reads up to `bytes_max` bytes at an offset; none beyond the end. Blocks on the disk.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> std::io::Result<Bytes> {
        self.0.read_at(offset, bytes_max).map_err(std::io::Error::other)
    }
}

fn reject(kind: RefusalKind, detail: impl Into<String>) -> Refusal {
    Refusal { kind, detail: detail.into() }
}

impl Node {
    /// Takes a snapshot of this node that includes every write acknowledged by any node before the call.
    /// [`Node::open_backup`] can open its file until two newer snapshots exist.
    ///
    /// # Errors
    /// There is no leader, the node is not running, or the snapshot does not fit: then use [`Node::stream_backup`].
    pub async fn backup(&self) -> Result<Backup, Refusal> {
        let unavailable = |text: &str| reject(RefusalKind::Unavailable, text);
        let running = self.apply_acknowledged().await?;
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

    /// Opens a backup's file. It stays readable while it is open.
    ///
    /// # Errors
    /// The backup does not exist, or no longer does.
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

pub(super) fn contents(info: &SnapshotInfo, state: Option<&State>) -> Contents {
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

/// Verifies every checksum of a backup, and decodes every value. Decoding needs as much memory as a node needs for the
/// data; `checksums_only` skips it.
///
/// # Errors
/// The first defect found, with its offset.
pub fn verify(file: &Path, checksums_only: bool) -> Result<Contents, BackupError> {
    let mut reader = SnapshotReader::open_file(file)?;
    reader.verify()?;
    if checksums_only {
        return Ok(contents(reader.info(), None));
    }
    let replicated = read(file, &mut reader)?;
    Ok(contents(reader.info(), Some(&replicated.state)))
}

/// Decodes a backup's state, without the parts that belong to the old cluster's connections.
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

/// The options for restoring one node of a new cluster from a backup.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The new node's data directory, which must be empty or absent.
    pub data_dir: PathBuf,
    /// The node's number.
    pub number: u32,
    /// Peer addresses by number, including this node's. All become voters.
    pub peers: BTreeMap<u32, String>,
    /// The cluster id that the first node's restore returned, or `None` to generate one.
    pub cluster: Option<u128>,
    /// Whether to restore users and passwords.
    pub users: bool,
    /// Whether to restore cluster settings.
    pub settings: bool,
    /// The log's format on disk.
    pub log_engine: LogEngineKind,
    /// Size of one log segment.
    pub segment_bytes: u64,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster's id. Pass it to the restores of the other nodes.
    pub cluster: u128,
    /// A summary of the restored backup.
    pub contents: Contents,
}

impl Restore {
    /// Creates the data directory of one node of a new cluster.
    ///
    /// # Errors
    /// Nothing is written unless the whole backup is readable. If writing fails, the directory belongs to no cluster
    /// and must be removed.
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
        reset(&mut replicated, self.users, self.settings, &self.peers);

        let disk = Arc::new(RealDisk::new(&self.data_dir).map_err(io)?);
        let options = DataDirOptions {
            log: LogOptions { segment_bytes: self.segment_bytes, ..LogOptions::default() },
            engine: self.log_engine,
            ..DataDirOptions::new(rules::first_id(self.number))
        };
        let mut directory = DataDir::open(disk, options)?;
        let info =
            FirstSnapshot::of(&replicated, reader.info(), &directory.snapshots)?.finish(self.members())?;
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

    /// Returns the peers as members. Each node advertises its other addresses when it starts.
    fn members(&self) -> BTreeMap<NodeId, NodeInfo> {
        let node = |(number, peer): (&u32, &String)| {
            let info = NodeInfo { number: *number, peer: peer.clone(), ..NodeInfo::default() };
            (rules::first_id(*number), info)
        };
        self.peers.iter().map(node).collect()
    }

    /// Returns the new cluster's id: random, except for a 32-bit fingerprint of the inputs that all nodes must share.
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

/// Prepares a restored state for the new cluster of `peers`.
fn reset(replicated: &mut Replicated, users: bool, settings: bool, peers: &BTreeMap<u32, String>) {
    if !users {
        replicated.state.forget_users();
    }
    if !settings {
        replicated.state.forget_settings();
    }
    // The report is about the old cluster.
    replicated.state.settings.forget_loss();
    replicated.origins = Origins::default();
    // The new nodes report their own limits.
    replicated.memory = VoterMemory::default();
    replicated.highest_ids = peers.keys().map(|number| (*number, rules::first_id(*number))).collect();
}

/// The first snapshot of a restored cluster, complete except for its members. Dropping it deletes its file.
pub(crate) struct FirstSnapshot {
    writer: SnapshotWriter,
    index: u64,
    time_ms: u64,
}

impl FirstSnapshot {
    /// Writes the staged state in `file` for the new cluster of `peers`.
    pub(crate) fn write(
        file: &Path,
        staged: Staged,
        peers: &BTreeMap<u32, String>,
        snapshots: &SnapshotStore,
    ) -> Result<Self, BackupError> {
        let mut reader = SnapshotReader::open_file(file)?;
        reader.verify()?;
        let mut replicated = read(file, &mut reader)?;
        reset(&mut replicated, staged.users, staged.settings, peers);
        Self::of(&replicated, reader.info(), snapshots)
    }

    fn of(
        replicated: &Replicated,
        old: &SnapshotInfo,
        snapshots: &SnapshotStore,
    ) -> Result<Self, BackupError> {
        let mut writer = snapshots.create()?;
        writer.write_block(&machine::encode_head(replicated))?;
        for block in replicated.state.capture().encode() {
            writer.write_block(&block)?;
        }
        let Contents { index, time_ms, .. } = contents(old, None);
        Ok(Self { writer, index, time_ms })
    }

    /// Makes the snapshot durable, with all `nodes` as voters.
    pub(crate) fn finish(
        self,
        nodes: BTreeMap<NodeId, NodeInfo>,
    ) -> Result<SnapshotInfo, quorate_storage::Error> {
        // Term 0 precedes every term in which a leader can be elected.
        let position = Some(LogId { leader: LeaderId { term: 0, node: 0 }, index: self.index });
        let members =
            Members { voters: vec![nodes.keys().copied().collect()], learners: BTreeSet::new(), nodes };
        self.writer.finish(position, snapshot_membership(position, &members).into(), self.time_ms)
    }
}
