//! The password for a RESP server, from a file, the environment or a flag. Shared by all commands.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::exit::Failure;
use crate::usage;

/// The sources of the password.
#[derive(Clone, Default, Args)]
pub(crate) struct PasswordArgs {
    /// File with the password: its first line, after any comment lines that start with #.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Password for addresses that do not include one. Other users can see command-line arguments, so prefer
    /// --password-file or the environment variable.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true)]
    password: Option<String>,
}

impl std::fmt::Debug for PasswordArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PasswordArgs").field("password_file", &self.password_file).finish_non_exhaustive()
    }
}

impl PasswordArgs {
    /// Returns the password from the file, else from the address, else from the flag or the environment.
    pub(crate) fn read(&self, from_address: Option<String>) -> Result<Option<String>, Failure> {
        match &self.password_file {
            Some(path) => read_password_file("password-file", path).map(Some),
            None => {
                Ok(from_address.or_else(|| self.password.clone().filter(|password| !password.is_empty())))
            }
        }
    }
}

/// Reads the password from the file that `flag` names.
pub(crate) fn read_password_file(flag: &'static str, path: &Path) -> Result<String, Failure> {
    quorate_server::password(flag, path).map_err(usage)
}
