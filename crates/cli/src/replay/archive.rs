//! The arguments that name an archive.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use quorate_archive::{Credentials, Options};
use quorate_replay::{ArchiveSource, archive_failure};
use quorate_settings::ClusterId;

use crate::exit::Failure;

/// The flags for reaching an archive. They have the names of the node's settings.
#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// The URL of the S3 server [default: the location's, AWS_ENDPOINT_URL, or Amazon S3].
    #[arg(long, value_name = "URL", env = "QUORATE_ARCHIVE_ENDPOINT", hide_env_values = true)]
    archive_endpoint: Option<String>,
    /// The bucket's region [default: the location's, AWS_REGION, or us-east-1].
    #[arg(long, value_name = "NAME", env = "QUORATE_ARCHIVE_REGION")]
    archive_region: Option<String>,
    /// File with the S3 keys [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE", env = "QUORATE_ARCHIVE_CREDENTIALS_FILE")]
    archive_credentials_file: Option<PathBuf>,
    /// Get the S3 keys from the EC2 instance metadata service.
    #[arg(long, conflicts_with = "archive_credentials_file")]
    archive_instance_credentials: bool,
    /// PEM file with the CA certificates of the S3 server [default: the system's trust store].
    #[arg(long, value_name = "FILE", env = "QUORATE_ARCHIVE_CA_CERT_FILE")]
    archive_ca_cert_file: Option<PathBuf>,
    /// The id of the cluster to read, if the archive holds several [default: the latest].
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
}

impl ArchiveArgs {
    /// Returns `base` with the flags that are given.
    pub(crate) fn options(&self, mut base: Options) -> Options {
        base.endpoint = self.archive_endpoint.clone().or(base.endpoint);
        base.region = self.archive_region.clone().or(base.region);
        base.ca_file = self.archive_ca_cert_file.clone().or(base.ca_file);
        match &self.archive_credentials_file {
            Some(file) => base.credentials = Credentials::File(file.clone()),
            None if self.archive_instance_credentials => base.credentials = Credentials::InstanceMetadata,
            None => {}
        }
        base
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Opens an archive that must not be empty.
    pub(crate) fn open(&self, location: &str) -> Result<ArchiveSource, Failure> {
        self.open_for(location, None)
    }

    /// Like [`ArchiveArgs::open`], with the id of a running cluster as the default of `--cluster`.
    pub(crate) fn open_for(&self, location: &str, own: Option<ClusterId>) -> Result<ArchiveSource, Failure> {
        let options = self.options(Options::default());
        let location = location.parse().map_err(archive_failure)?;
        let source = ArchiveSource::list(&location, &options, |catalog| {
            let own = own.map(|own| catalog.newest_branch(own));
            self.cluster.or(own).or_else(|| catalog.running_branch())
        })?;
        if source.is_empty() {
            return Err(
                anyhow!("{location} holds no backup; expected the value of the setting archive").into()
            );
        }
        Ok(if self.cluster.is_none() { source.with_closed_branches() } else { source })
    }
}

/// Returns whether an argument names an archive rather than a backup file.
pub(crate) fn is_archive(location: &str) -> bool {
    let path = Path::new(location);
    path.is_dir() || location.contains("://") && !path.exists()
}
