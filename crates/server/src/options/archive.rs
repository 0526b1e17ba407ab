//! The options of continuous backup and of the log holds.

use std::time::Duration;

use quorate_archive::{Archive, Credentials, Location};
use quorate_engine::retained::Holds;
use quorate_recovery::RestoreSource;
use quorate_replay::{Moment, RestoreFrom};

use super::{OptionsError, ServeOptions};

impl ServeOptions {
    /// Prepares access to `archive`, if it is set. Reads the credentials and CA files, and sends no request.
    ///
    /// # Errors
    /// The location is invalid, or its credentials or CA certificates are unusable.
    pub fn open_archive(&self) -> Result<Option<Archive>, OptionsError> {
        let open = |location| Archive::open(&location, &self.archive_options()).map_err(archive_error);
        self.archive_location()?.map(open).transpose()
    }

    /// Returns the options for reaching a bucket.
    #[must_use]
    pub fn archive_options(&self) -> quorate_archive::Options {
        let mut options = quorate_archive::Options::default();
        options.endpoint.clone_from(&self.archive_endpoint);
        options.region.clone_from(&self.archive_region);
        options.ca_file.clone_from(&self.archive_ca_cert_file);
        options.credentials = match &self.archive_credentials_file {
            Some(file) => Credentials::File(file.clone()),
            None if self.archive_instance_credentials => Credentials::InstanceMetadata,
            None => Credentials::Environment,
        };
        options
    }

    /// Returns the moment that `restore-to` means now.
    ///
    /// # Errors
    /// The setting is invalid.
    pub fn restore_moment(&self) -> Result<Moment, OptionsError> {
        let moment = self.restore_to.as_deref().map_or(Ok(Moment::Latest), str::parse);
        moment.map_err(|error| OptionsError(format!("restore-to: {error}")))
    }

    /// Returns the source that a starting node restores from if its whole cluster is blank.
    pub(crate) fn restore_source(&self) -> Result<Option<RestoreSource>, OptionsError> {
        let Some(from) = self.restore_from.clone() else { return Ok(None) };
        let (options, cluster, moment) =
            (self.archive_options(), self.restore_cluster, self.restore_moment()?);
        Ok(Some(RestoreFrom { from, options, cluster, moment }.into_source()))
    }

    pub(crate) fn holds(&self) -> Holds {
        let mut holds = Holds::default();
        holds.is_archived = self.archive.is_some();
        holds.flush = Duration::from_millis(self.flush_hold_ms);
        holds
    }

    pub(super) fn check_archive(&self) -> Result<(), OptionsError> {
        if self.archive_credentials_file.is_some() && self.archive_instance_credentials {
            return Err(OptionsError(
                "archive-credentials-file and archive-instance-credentials are mutually exclusive; set one of them"
                    .into(),
            ));
        }
        let location = self.archive_location()?;
        let absolute = |path| std::path::absolute(path).ok();
        let directories =
            location.as_ref().and_then(Location::directory).and_then(absolute).zip(absolute(&self.data_dir));
        match directories {
            Some((archive, data)) if archive.starts_with(&data) => Err(OptionsError(format!(
                "archive: {} is inside data-dir, so it would be lost with the data; choose a directory on another \
                 volume",
                archive.display()
            ))),
            _ => Ok(()),
        }
    }

    fn archive_location(&self) -> Result<Option<Location>, OptionsError> {
        self.archive.as_deref().map(str::parse).transpose().map_err(archive_error)
    }
}

fn archive_error(error: quorate_archive::Error) -> OptionsError {
    OptionsError(format!("archive: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictions_are_rejected_without_repeating_a_secret() {
        let problem = |archive: &str, change: fn(&mut ServeOptions)| {
            let mut options = ServeOptions {
                archive: Some(archive.into()),
                data_dir: "/data".into(),
                ..ServeOptions::default()
            };
            change(&mut options);
            options.check_archive().err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(problem("/data-archive", |_| ()), "");
        assert!(problem("/data/archive", |_| ()).contains("inside data-dir"));
        let with_secret = problem("s3://id:sesame@bucket", |_| ());
        assert!(with_secret.starts_with("archive: ") && !with_secret.contains("sesame"), "{with_secret}");
        let both: fn(&mut ServeOptions) = |options| {
            (options.archive_credentials_file, options.archive_instance_credentials) =
                (Some("f".into()), true);
        };
        assert!(problem("s3://bucket", both).contains("mutually exclusive"));
    }
}
