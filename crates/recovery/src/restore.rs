//! The first snapshot of a restored cluster: a backup's state and index, with term 0 and the new members.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_keyspace::Seed;
use quorate_machine::ids;
use quorate_machine::log::origins::Origins;
use quorate_machine::state::machine::{self, Replicated};
use quorate_machine::state::voter_memory::VoterMemory;
use quorate_raft_types::{LeaderId, LogId, Members, NodeId, NodeInfo, membership};
use quorate_settings::ClusterId;
use quorate_storage::{
    DataDir, DataDirOptions, LogEngineKind, LogOptions, RealDisk, SnapshotInfo, SnapshotReader,
    SnapshotStore, SnapshotWriter, Staged, Staging, TakeOverFiles,
};

use crate::backup::{BackupError, Contents, contents, read};
use crate::lineage::{Lineage, fingerprint, parent_of};
use crate::replay::Replay;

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
        reset(&mut replicated, self.users, self.settings, self.peers.keys().copied());

        let disk = Arc::new(RealDisk::new(&self.data_dir).map_err(io)?);
        let options = DataDirOptions {
            log: LogOptions { segment_bytes: self.segment_bytes, ..LogOptions::default() },
            engine: self.log_engine,
            ..DataDirOptions::new(ids::first_id(self.number))
        };
        let mut directory = DataDir::open(disk.clone(), options)?;
        let info =
            FirstSnapshot::of(&replicated, reader.info(), &directory.snapshots)?.finish(self.members())?;
        if let parent @ Some(_) = parent_of(&reader.info().manifest) {
            let Contents { id, index, time_ms, .. } = contents(reader.info(), None);
            let lineage =
                Lineage { parent, index, time_ms, fingerprint: fingerprint(&id, self.users, self.settings) };
            quorate_storage::Lineage::store(&*disk, Some(lineage.into()))?;
        }
        // From here on it is a node of the new cluster.
        directory.set_cluster_id(ClusterId(cluster))?;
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
            (ids::first_id(*number), info)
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
            Some(given) => Err(BackupError::OtherCluster { given: ClusterId(given).to_string() }),
            None => {
                // The hasher's keys come from the operating system, and differ each time.
                let seeds = || RandomState::new().hash_one(());
                Ok(with_fingerprint((u128::from(seeds()) << 64 | u128::from(seeds())).max(1 << 32)))
            }
        }
    }
}

/// Prepares a restored state for the new cluster of the nodes with these numbers.
fn reset(replicated: &mut Replicated, users: bool, settings: bool, numbers: impl Iterator<Item = u32>) {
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
    replicated.highest_ids = numbers.map(|number| (number, ids::first_id(number))).collect();
}

/// The first snapshot of a restored cluster, complete except for its members. Dropping it deletes its file.
pub struct FirstSnapshot {
    writer: SnapshotWriter,
    index: u64,
    time_ms: u64,
}

impl FirstSnapshot {
    /// Writes the staged state for the new cluster of `peers`.
    pub fn write(
        staging: &Staging,
        staged: Staged,
        peers: &BTreeMap<u32, String>,
        snapshots: &SnapshotStore,
    ) -> Result<Self, BackupError> {
        let mut reader = staging.open_state()?;
        reader.verify()?;
        let mut replicated = read(Path::new("the staged state"), &mut reader)?;
        reset(&mut replicated, staged.users, staged.settings, peers.keys().copied());
        Self::of(&replicated, reader.info(), snapshots)
    }

    fn of(
        replicated: &Replicated,
        old: &SnapshotInfo,
        snapshots: &SnapshotStore,
    ) -> Result<Self, BackupError> {
        let Contents { index, time_ms, .. } = contents(old, None);
        Ok(Self { writer: write_state(replicated, snapshots)?, index, time_ms })
    }

    /// Writes a replayed state of the cluster `parent` as the first snapshot of its successor, and keeps it in `files`.
    ///
    /// # Errors
    /// The snapshot cannot be written.
    pub fn of_take_over(
        state: Replay,
        parent: ClusterId,
        members: &Members,
        snapshots: &SnapshotStore,
        files: &TakeOverFiles,
    ) -> Result<Lineage, quorate_storage::Error> {
        let (last, time_ms) = (state.last().unwrap_or_default(), state.time_ms());
        let mut replicated = state.into_replicated();
        reset(&mut replicated, true, true, members.nodes.values().map(|node| node.number));
        let position = first_position(last.index);
        let membership = membership::encode_stored(position, members).into();
        files.keep_state(write_state(&replicated, snapshots)?, position, membership, time_ms)?;
        let fingerprint = fingerprint(&format!("{parent} {last}"), true, true);
        Ok(Lineage { parent: Some(parent), index: last.index, time_ms, fingerprint })
    }

    /// Makes the snapshot durable, with all `nodes` as voters.
    pub fn finish(self, nodes: BTreeMap<NodeId, NodeInfo>) -> Result<SnapshotInfo, quorate_storage::Error> {
        let position = first_position(self.index);
        let members =
            Members { voters: vec![nodes.keys().copied().collect()], learners: BTreeSet::new(), nodes };
        self.writer.finish(position, membership::encode_stored(position, &members).into(), self.time_ms)
    }
}

/// Term 0 precedes every term in which a leader can be elected.
fn first_position(index: u64) -> Option<LogId> {
    Some(LogId { leader: LeaderId { term: 0, node: 0 }, index })
}

fn write_state(
    replicated: &Replicated,
    snapshots: &SnapshotStore,
) -> Result<SnapshotWriter, quorate_storage::Error> {
    let mut writer = snapshots.create()?;
    writer.write_block(&machine::encode_head(replicated))?;
    for block in replicated.state.capture().encode() {
        writer.write_block(&block)?;
    }
    Ok(writer)
}
