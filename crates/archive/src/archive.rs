//! The handle of an archive: reading and writing single files, and listing a cluster's files.

use std::sync::Arc;

use bytes::Bytes;

use crate::format::{LOG, Name, body, frame};
use crate::model::cluster_of_directory;
use crate::store::{Object, Objects, Store};
use crate::{Catalog, ClusterId, Defect, Error, Location, Options, Timeline};

/// Why a file is not written that readers would ignore or reject.
const OUT_OF_RANGE: &str = "an index, time or size is out of range";

/// An archive. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Archive {
    pub(crate) store: Arc<Store>,
}

/// The result of reading a file from a store that responds.
pub(crate) type Checked<T> = Result<T, Defect>;

impl Archive {
    /// Prepares access to an archive. Reads the credentials and CA files, and sends no request.
    ///
    /// # Errors
    /// The options are invalid, or a bucket has no credentials.
    pub fn open(location: &Location, options: &Options) -> Result<Archive, Error> {
        Ok(Archive { store: Arc::new(Store::open(location, options)?) })
    }

    /// Returns an archive in a simulated store. Its work then runs on no other thread.
    #[must_use]
    pub fn simulated(objects: Arc<dyn Objects>) -> Archive {
        Archive { store: Arc::new(Store::simulated(objects)) }
    }

    /// Returns the archive's address.
    #[must_use]
    pub fn location(&self) -> &Location {
        &self.store.location
    }

    /// Lists the files of all clusters.
    ///
    /// # Errors
    /// The store is unreachable, or the directory or bucket does not exist.
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        let mut names = self.store.list_root().await?;
        names.sort();
        names.dedup();
        let mut timelines = Vec::new();
        for name in &names {
            if let Some(cluster) = cluster_of_directory(name) {
                timelines.push(self.timeline(cluster).await?);
            }
        }
        // Such a location must not pass for an empty archive.
        if timelines.is_empty() && names.iter().any(|name| name == LOG) {
            return Err(Error::Location {
                reason: format!(
                    "{} has a directory named {LOG}, like one cluster's part of an archive or a node's data \
                     directory; expected the directory that holds the cluster ids",
                    self.location().describe("")
                ),
            });
        }
        Ok(Catalog::new(self.location().describe(""), timelines))
    }

    /// Lists the files of one cluster. The timeline of an unknown cluster is empty.
    ///
    /// # Errors
    /// The store is unreachable, or the directory or bucket does not exist.
    pub async fn timeline(&self, cluster: ClusterId) -> Result<Timeline, Error> {
        let (timeline, _) = self.scan(cluster).await?;
        if timeline.missing().is_empty() {
            return Ok(timeline);
        }
        // A listing is not atomic: it can include a new file and miss an older one that was also written meanwhile.
        Ok(self.scan(cluster).await?.0)
    }

    /// Returns a cluster's timeline, and the listing that it was made from.
    pub(crate) async fn scan(&self, cluster: ClusterId) -> Result<(Timeline, Vec<Object>), Error> {
        let objects = self.list(cluster, "", None).await?;
        let record = self.get(cluster, Name::Cluster, |_, body| body::decode_cluster(body)).await?;
        let directory = self.location().describe(&cluster.to_string());
        let build = move || (Timeline::new(cluster, directory, record, &objects), objects);
        Ok(self.store.blocking.run(build).await)
    }

    /// Lists one of a cluster's directories, or all with `""`, optionally from an index on. The keys are relative to
    /// the cluster's directory.
    pub(crate) async fn list(
        &self,
        cluster: ClusterId,
        directory: &str,
        from: Option<u64>,
    ) -> Result<Vec<Object>, Error> {
        let root = format!("{cluster}/");
        let after = from.map(|index| format!("{root}{directory}/{index:020}"));
        let objects = self.store.list(format!("{root}{directory}").trim_end_matches('/'), after).await?;
        let relative =
            |object: Object| Some(Object { key: object.key.strip_prefix(&root)?.to_owned(), ..object });
        Ok(objects.into_iter().filter_map(relative).collect())
    }

    /// Downloads, verifies and decodes a file.
    pub(crate) async fn get<T: Send + 'static>(
        &self,
        cluster: ClusterId,
        name: Name,
        decode: fn(Name, Bytes) -> Checked<T>,
    ) -> Result<Checked<T>, Error> {
        let Some(file) = self.store.get(&format!("{cluster}/{name}")).await? else {
            return Ok(Err(self.explain_absence(cluster, name).await?));
        };
        Ok(self.store.blocking.run(move || decode(name, frame::decode(cluster, name, &file)?)).await)
    }

    /// Compresses and uploads a file, and returns its size.
    pub(crate) async fn put(&self, cluster: ClusterId, name: Name, body: Vec<u8>) -> Result<u64, Error> {
        if body.len() as u64 > frame::body_bytes_max(name) {
            return Err(rejected(name, OUT_OF_RANGE));
        }
        let file = self.store.blocking.run(move || frame::encode(cluster, name, &body)).await;
        self.put_encoded(cluster, name, file.map_err(|error| rejected(name, error))?).await
    }

    /// Uploads a complete file, and returns its size.
    pub(crate) async fn put_encoded(
        &self,
        cluster: ClusterId,
        name: Name,
        file: Bytes,
    ) -> Result<u64, Error> {
        if Name::parse(&name.to_string()) != Some(name) {
            return Err(rejected(name, OUT_OF_RANGE));
        }
        let bytes = file.len() as u64;
        self.store.put(&format!("{cluster}/{name}"), file).await?;
        Ok(bytes)
    }
}

fn rejected(name: Name, reason: impl std::fmt::Display) -> Error {
    Error::Input { reason: format!("cannot archive {name}: {reason}") }
}
