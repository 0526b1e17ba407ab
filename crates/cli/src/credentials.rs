//! Credentials for the admin API: a bearer token, or a Redis user's name and password.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use quorate_server::Secret;

use crate::exit::Failure;
use crate::password::read_password_file;
use crate::usage;

const PASSWORD_VARIABLE: &str = "QUORATE_PASSWORD";

/// How to authenticate to the admin API.
#[derive(Debug, Args)]
pub(crate) struct CredentialArgs {
    /// File with the bearer token of the admin API.
    #[arg(long, global = true, env = "QUORATE_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Log in as this Redis user instead of sending a token. The user needs admin rights. Its password comes
    /// from --password-file or QUORATE_PASSWORD.
    #[arg(long, global = true, value_name = "NAME")]
    user: Option<String>,
    /// File with the password of --user, or of the user `default`.
    #[arg(long, global = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// The credentials that the client sends with each request.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    Token(Secret),
    /// `name:password`
    User(Secret),
}

impl CredentialArgs {
    pub(crate) fn read(&self) -> Result<Option<Credentials>, Failure> {
        // The variable alone is not enough: it may be set for another server, as for `quorate import`.
        let password = match (&self.password_file, &self.user) {
            (Some(path), _) => read_password_file("password-file", path)?,
            (None, Some(_)) => {
                let password = std::env::var(PASSWORD_VARIABLE).ok().filter(|password| !password.is_empty());
                password.ok_or_else(|| {
                    usage(format!(
                        "--user needs a password: use --password-file FILE or set {PASSWORD_VARIABLE}"
                    ))
                })?
            }
            (None, None) => {
                let token = self.token_file.as_deref().map(|path| Secret::read("token-file", path));
                return Ok(token.transpose().map_err(usage)?.map(Credentials::Token));
            }
        };
        let user = self.user.as_deref().unwrap_or("default");
        if user.contains(':') {
            return Err(usage(format!(
                "invalid user {user:?}: HTTP Basic authentication does not allow a colon in the name; use another \
                 user or --token-file"
            )));
        }
        Ok(Some(Credentials::User(Secret::new(format!("{user}:{password}")))))
    }
}

impl Credentials {
    /// The value of the `Authorization` header.
    pub(crate) fn header(&self) -> String {
        match self {
            Self::Token(token) => format!("Bearer {}", token.expose()),
            Self::User(login) => format!("Basic {}", STANDARD.encode(login.expose())),
        }
    }
}
