//! Service runs: nodes start as the server starts them, with all background services, and an operator acts on them.
//!
//! ```text
//! formation from an empty archive ─► faults and operator actions ─► the usual checks ─► files and archive ─► a disaster
//! ```
//!
//! Other runs start a bare node, as an embedding program does.

mod archive;
mod disasters;
mod last_copy;
pub(crate) mod operator;
mod spare_hosts;
mod store;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_archive::Archive;
use quorate_engine::NodeConfig;
use quorate_server::ServeOptions;
use quorate_server::services::{Environment, FileSystem, Files, Services};
use quorate_settings::ClusterId;
use quorate_storage::Identity;

pub(crate) use self::store::SimStore;
use crate::liveness::scenario;
use crate::world::{PEER_PORT, Seeds};

/// The first seed that may be a service run. Earlier seeds keep the runs that the corpus and the mutations rely on.
const FIRST_SEED: u64 = 3_200;
/// From then on, one in this many seeds is one, unless it is a liveness run. A third of them run at level `memory`.
const SEED_STRIDE: u64 = 5;

const RETENTION_MS: i64 = 6_000;
/// How much of its log a node keeps for the archive.
pub(crate) const HOLD_BYTES_MAX: u64 = 1 << 20;
const VOTERS_FILE: &str = "voters";
const SETTINGS_FILE: &str = "settings";
/// The setting that the operator declares.
const SETTING: &str = "slowlog-max-len";

pub(crate) fn is_service_run(seed: u64) -> bool {
    seed >= FIRST_SEED
        && !crate::sites::is_site_run(seed)
        && seed % SEED_STRIDE == 4
        && scenario::theme(seed).is_none()
}

/// Returns the seeds of all service runs.
pub(crate) fn seeds() -> impl Iterator<Item = u64> {
    (FIRST_SEED..).filter(|seed| is_service_run(*seed))
}

/// What the hosts of a service run share.
pub(crate) struct Site {
    /// The operator's own randomness.
    seeds: Arc<Seeds>,
    store: Arc<SimStore>,
    /// The configuration files of each host.
    files: BTreeMap<u32, Arc<SimFiles>>,
    /// The cluster that the operator names if a restore asks which one is meant.
    production: Arc<Mutex<Option<ClusterId>>>,
    /// A backup from `quorate recover`, which a restore takes instead of the archive.
    recovered: Arc<Mutex<Option<Vec<u8>>>>,
    /// The disk of node 1 when it was the only member.
    first_image: OnceLock<BTreeMap<String, Vec<u8>>>,
}

#[derive(Default)]
pub(crate) struct SimFiles(Mutex<BTreeMap<&'static str, String>>);

impl FileSystem for SimFiles {
    fn read_text(&self, path: &Path, _bytes_max: u64) -> io::Result<Vec<u8>> {
        let text = path.to_str().and_then(|name| self.0.lock().get(name).cloned());
        text.map(String::into_bytes).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Site {
    /// Returns the site of a seed, if it is a service run.
    pub(crate) fn of(seed: u64, nodes: u32) -> Option<Arc<Site>> {
        is_service_run(seed).then(|| {
            let seeds = Seeds::new(seed.rotate_left(16));
            let files = (1..=nodes).map(|number| (number, Arc::default())).collect();
            let site = Site {
                store: SimStore::new(Seeds::new(seeds.draw())),
                seeds,
                files,
                production: Arc::default(),
                recovered: Arc::default(),
                first_image: OnceLock::new(),
            };
            site.write_all(VOTERS_FILE, &nodes.to_string());
            site.write_all(SETTINGS_FILE, &settings(100));
            Arc::new(site)
        })
    }

    fn write(&self, number: u32, file: &'static str, text: &str) {
        self.files[&number].0.lock().insert(file, text.to_owned());
    }

    fn write_all(&self, file: &'static str, text: &str) {
        self.files.keys().for_each(|number| self.write(*number, file, text));
    }

    /// Starts node `number` with its services.
    pub(crate) async fn start(&self, number: u32, config: NodeConfig) -> Result<Services, String> {
        let options =
            ServeOptions { leader_priority: config.settings.leader_priority, ..serve_options(number) };
        self.start_with(options, self.files[&number].clone(), config).await
    }

    async fn start_with(
        &self,
        options: ServeOptions,
        files: Arc<dyn FileSystem>,
        mut config: NodeConfig,
    ) -> Result<Services, String> {
        let options = ServeOptions { snapshot_log_bytes: config.snapshot_log_bytes, ..options };
        let identity = config.disk.as_ref().and_then(|disk| Identity::load(disk.as_ref()).ok().flatten());
        let has_data = identity.is_some_and(|identity| identity.cluster_id.is_some());
        let environment = Environment {
            files: Files::open(&options, &files, has_data).map_err(|error| error.to_string())?,
            archive: Some(Archive::simulated(self.store.clone())),
            certificates: Vec::new(),
        };
        config.restore = Some(archive::restore_source(self));
        quorate_server::services::start(&options, config, environment)
            .await
            .map_err(|error| error.to_string())
    }
}

fn serve_options(number: u32) -> ServeOptions {
    ServeOptions {
        node: Some(number),
        peer_pattern: Some(format!("node-{{1}}:{PEER_PORT}")),
        voters_file: Some(VOTERS_FILE.into()),
        cluster_settings_file: Some(SETTINGS_FILE.into()),
        archive: Some("simulated".into()),
        // Much happens in little time.
        archive_interval_ms: 200,
        archive_snapshot_interval_ms: 2_000,
        archive_retention_ms: RETENTION_MS as u64,
        log_hold_bytes_max: HOLD_BYTES_MAX,
        flush_hold_ms: 0,
        drain_ms_max: 1_000,
        ..ServeOptions::default()
    }
}

/// Returns the text of a settings file.
fn settings(value: u64) -> String {
    format!("{SETTING} {value}\n")
}
