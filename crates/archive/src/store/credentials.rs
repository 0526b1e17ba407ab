//! S3 credentials from a file or from environment variables.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};

use crate::{Credentials, Error, blocking};

const FILE_BYTES_MAX: u64 = 64 << 10;
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

/// Returns the value of a variable, unless it is unset or empty.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Gives the builder its credentials.
///
/// A builder without credentials queries the instance metadata service, so every other source must either set
/// credentials or fail.
pub(super) fn configure(
    builder: AmazonS3Builder,
    source: &Credentials,
    variable: Variables<'_>,
) -> Result<AmazonS3Builder, Error> {
    match source {
        Credentials::InstanceMetadata => Ok(builder),
        Credentials::File(path) => {
            read(path)?;
            Ok(builder.with_credentials(Arc::new(FileProvider(path.clone()))))
        }
        Credentials::Environment => {
            let web_identity = variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(variable("AWS_ROLE_ARN"));
            if let (None, Some((token_file, role))) = (variable(KEY_ID), web_identity) {
                return Ok(builder
                    .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file)
                    .with_config(AmazonS3ConfigKey::RoleArn, role));
            }
            let keys = keys(variable).map_err(|problem| Error::Credentials {
                reason: format!("{problem}; set {KEY_ID} and {SECRET_KEY}, or name a credentials file"),
            })?;
            Ok(builder.with_credentials(Arc::new(object_store::StaticCredentialProvider::new(keys))))
        }
    }
}

/// Why a set of variables holds no usable keys.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("{0} is not set")]
    Unset(&'static str),
    #[error("{0} has a space, a control character or a character outside ASCII")]
    Malformed(&'static str),
}

fn keys(variable: Variables<'_>) -> Result<AwsCredential, Problem> {
    // Secrets that come from files often end in a newline. The client panics on one in a header.
    let optional = |name: &'static str| match variable(name).as_deref().map(str::trim) {
        None | Some("") => Ok(None),
        Some(value) if value.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(Some(value.to_owned())),
        Some(_) => Err(Problem::Malformed(name)),
    };
    let required = |name: &'static str| optional(name)?.ok_or(Problem::Unset(name));
    Ok(AwsCredential {
        key_id: required(KEY_ID)?,
        secret_key: required(SECRET_KEY)?,
        token: optional(TOKEN)?,
    })
}

/// Parses the profile `default` of AWS' credentials file, or a file of environment variables.
pub(crate) fn parse(text: &str) -> Result<AwsCredential, Problem> {
    keys(&|wanted| {
        let (mut is_default, mut found) = (true, None);
        for line in text.lines().map(str::trim) {
            if line.starts_with('[') {
                is_default = line == "[default]";
            } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=')
                && is_default
                && name.trim().eq_ignore_ascii_case(wanted)
            {
                found = Some(value.trim().trim_matches(['"', '\'']));
            }
        }
        found.map(str::to_owned)
    })
}

fn read(path: &Path) -> Result<AwsCredential, Error> {
    let failed =
        |reason: fmt::Arguments<'_>| Error::Credentials { reason: format!("{}: {reason}", path.display()) };
    let bytes =
        quorate_tls::read_text(path, FILE_BYTES_MAX).map_err(|error| failed(format_args!("{error}")))?;
    parse(&String::from_utf8_lossy(&bytes)).map_err(|problem| {
        failed(format_args!(
            "{problem}; expected the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, under [default] \
             or no heading"
        ))
    })
}

#[derive(Debug)]
struct FileProvider(PathBuf);

impl CredentialProvider for FileProvider {
    type Credential = AwsCredential;

    // The expansion of `#[async_trait]`.
    fn get_credential<'this, 'future>(
        &'this self,
    ) -> BoxFuture<'future, object_store::Result<Arc<AwsCredential>>>
    where
        'this: 'future,
        Self: 'future,
    {
        let path = self.0.clone();
        Box::pin(async move {
            let keys = blocking(move || read(&path)).await;
            keys.map(Arc::new)
                .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_styles_of_file_are_read() {
        for text in [
            "aws_access_key_id = id\r\naws_secret_access_key = s=/+\r\n",
            "# keys\nexport AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY=\"s=/+\"",
            "[default]\naws_access_key_id=id\naws_secret_access_key=s=/+\n[other]\naws_access_key_id=other",
        ] {
            let keys = parse(text).unwrap();
            assert_eq!((&keys.key_id[..], &keys.secret_key[..], keys.token), ("id", "s=/+", None), "{text}");
        }
        assert_eq!(parse("aws_access_key_id = id").err(), Some(Problem::Unset(SECRET_KEY)));
        assert_eq!(parse("aws_access_key_id = i\u{7}d").err(), Some(Problem::Malformed(KEY_ID)));
    }

    #[test]
    fn an_environment_without_keys_is_an_error() {
        for set in [&[][..], &[KEY_ID], &[SECRET_KEY], &["AWS_ROLE_ARN"], &["AWS_WEB_IDENTITY_TOKEN_FILE"]] {
            let variable = |name: &str| set.contains(&name).then(|| "value".to_owned());
            let result = configure(AmazonS3Builder::new(), &Credentials::Environment, &variable);
            assert!(matches!(result, Err(Error::Credentials { .. })), "{set:?}");
        }
    }
}
