//! S3 credentials from a file, or from the source that environment variables name.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::client::HttpClient;

use super::container::Agent;
use crate::{Credentials, Error};

const FILE_BYTES_MAX: u64 = 64 << 10;
pub(super) const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(super) const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const PROFILE: &str = "AWS_PROFILE";
const DEFAULT_PROFILE: &str = "default";

/// Returns the value of a variable, unless it is unset or empty.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Gives the builder its credentials.
///
/// A builder without credentials queries the instance metadata service, so every other source must either set
/// credentials or fail.
pub(super) fn configure(
    builder: AmazonS3Builder,
    source: &Credentials,
    variable: Variables<'_>,
    client: HttpClient,
) -> Result<AmazonS3Builder, Error> {
    match source {
        Credentials::InstanceMetadata => Ok(builder),
        Credentials::File(path) => {
            let profiles = std::iter::once(DEFAULT_PROFILE.to_owned()).chain(variable(PROFILE)).collect();
            from_file(builder, FileProvider { path: path.clone(), profiles })
        }
        Credentials::Environment => from_environment(builder, variable, client),
    }
}

fn from_file(builder: AmazonS3Builder, file: FileProvider) -> Result<AmazonS3Builder, Error> {
    file.read()?;
    Ok(builder.with_credentials(Arc::new(file)))
}

/// Uses the first source that is set, even if it fails.
fn from_environment(
    builder: AmazonS3Builder,
    variable: Variables<'_>,
    client: HttpClient,
) -> Result<AmazonS3Builder, Error> {
    let invalid = |reason: &str| Error::Credentials { reason: reason.to_owned() };
    if variable(KEY_ID).is_none() {
        if let Some((token_file, role)) =
            variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(variable("AWS_ROLE_ARN"))
        {
            return Ok(builder
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file)
                .with_config(AmazonS3ConfigKey::RoleArn, role));
        }
        if let Some(profile) = variable(PROFILE) {
            let in_home = || variable("HOME").map(|home| format!("{home}/.aws/credentials"));
            let path = variable("AWS_SHARED_CREDENTIALS_FILE").or_else(in_home);
            let path =
                path.ok_or_else(|| invalid("AWS_PROFILE requires HOME or AWS_SHARED_CREDENTIALS_FILE"))?;
            return from_file(builder, FileProvider { path: path.into(), profiles: vec![profile] });
        }
        if let Some(agent) = Agent::of(variable, client)? {
            return Ok(builder.with_credentials(Arc::new(agent)));
        }
    }
    let keys = keys(variable).map_err(|problem| {
        invalid(&format!(
            "{problem}; set {KEY_ID} and {SECRET_KEY}, or {PROFILE}, or name a credentials file"
        ))
    })?;
    Ok(builder.with_credentials(Arc::new(object_store::StaticCredentialProvider::new(keys))))
}

/// Why a set of variables holds no usable keys.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("{0} is not set")]
    Unset(&'static str),
    #[error("{0} has a space, a control character or a character outside ASCII")]
    Malformed(&'static str),
}

pub(super) fn keys(variable: Variables<'_>) -> Result<AwsCredential, Problem> {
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

/// Parses a profile of AWS' credentials file. Lines before the first heading belong to `default`, so a file of
/// environment variables works too.
pub(crate) fn parse(text: &str, profile: &str) -> Result<AwsCredential, Problem> {
    keys(&|wanted| {
        let (mut is_selected, mut found) = (profile == DEFAULT_PROFILE, None);
        // A byte-order mark is inside the text if two files were concatenated.
        for line in text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim()) {
            if let Some(heading) = line.strip_prefix('[') {
                is_selected = heading.split_once(']').is_some_and(|(name, _comment)| name.trim() == profile);
            } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=')
                && is_selected
                && name.trim().eq_ignore_ascii_case(wanted)
            {
                found = Some(without_comment(value).trim().trim_matches(['"', '\'']));
            }
        }
        found.map(str::to_owned)
    })
}

/// Cuts off a comment that follows a value and a space. A key has no spaces, but may have `#` or `;`.
fn without_comment(value: &str) -> &str {
    let value = value.trim();
    let split = value.split_once(char::is_whitespace);
    split.filter(|(_, rest)| rest.trim_start().starts_with(['#', ';'])).map_or(value, |(value, _)| value)
}

#[derive(Debug, Clone)]
struct FileProvider {
    path: PathBuf,
    /// The first of these that has a key id is used.
    profiles: Vec<String>,
}

impl FileProvider {
    fn read(&self) -> Result<AwsCredential, Error> {
        let failed = |reason: fmt::Arguments<'_>| Error::Credentials {
            reason: format!("{}: {reason}", self.path.display()),
        };
        let bytes = quorate_tls::read_text(&self.path, FILE_BYTES_MAX)
            .map_err(|error| failed(format_args!("{error}")))?;
        let (text, absent) = (String::from_utf8_lossy(&bytes), Problem::Unset(KEY_ID));
        let mut parsed = self.profiles.iter().map(|profile| parse(&text, profile));
        let keys = parsed.find(|keys| keys.as_ref().err() != Some(&absent));
        keys.unwrap_or(Err(absent)).map_err(|problem| {
            failed(format_args!(
                "{problem}; expected the lines `aws_access_key_id = …` and `aws_secret_access_key = …` in the profile {}",
                self.profiles.join(" or ")
            ))
        })
    }
}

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
        let file = self.clone();
        Box::pin(async move {
            let keys = quorate_service::Blocking::Threads.run(move || file.read()).await;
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
            let keys = parse(text, DEFAULT_PROFILE).unwrap();
            assert_eq!((&keys.key_id[..], &keys.secret_key[..], keys.token), ("id", "s=/+", None), "{text}");
        }
        assert_eq!(parse("aws_access_key_id = id", DEFAULT_PROFILE).err(), Some(Problem::Unset(SECRET_KEY)));
        assert_eq!(
            parse("aws_access_key_id = i\u{7}d", DEFAULT_PROFILE).err(),
            Some(Problem::Malformed(KEY_ID))
        );
    }

    #[test]
    fn an_environment_without_keys_is_an_error() {
        let transport = super::super::http::Transport::new(None, true, "region", &crate::Options::default());
        let client = HttpClient::new(transport.unwrap());
        for set in [
            &[][..],
            &[KEY_ID],
            &[SECRET_KEY],
            &["AWS_ROLE_ARN"],
            &["AWS_WEB_IDENTITY_TOKEN_FILE"],
            &[PROFILE],
        ] {
            let variable = |name: &str| set.contains(&name).then(|| "value".to_owned());
            let result =
                configure(AmazonS3Builder::new(), &Credentials::Environment, &variable, client.clone());
            assert!(matches!(result, Err(Error::Credentials { .. })), "{set:?}");
        }
    }

    #[test]
    fn a_profile_may_have_comments_spaces_and_any_line_end() {
        let (id, secret) = ("aws_access_key_id", "aws_secret_access_key");
        for text in [
            format!("[prod] # comment\n{id} = id\n{secret} = s#;\n"),
            format!("[ prod ]; see [default]\n{id} = id ; rotated\n{secret} = \"s#;\"\t# quoted\n"),
            format!("[prod]\r{id}=id\r{secret}=s#;\r[other] # comment\r{id}=other\r"),
            format!("[other]\n{id}=other\n\u{feff}[prod]\n{id}=id\n{secret}=s#;\n# {id}=old\n"),
        ] {
            let keys = parse(&text, "prod").unwrap();
            assert_eq!((&keys.key_id[..], &keys.secret_key[..]), ("id", "s#;"), "{text}");
        }
    }
}
