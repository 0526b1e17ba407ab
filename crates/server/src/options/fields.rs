//! Generates [`ServeOptions`], its defaults, its bounds check and its lists from the table in `quorate_settings`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_commands::settings::{Scope, settings};
use quorate_settings::*;

macro_rules! serve_options {
    ($($setting:ident => $field:ident: $value:ty $(as $kind:ident)?;)+) => {
        /// Everything that a node needs to start: one field for each node setting.
        ///
        /// Durations are in milliseconds. Addresses are `host:port`, with IPv6 hosts in brackets. A bind address may be
        /// a list (see [`Binds`](crate::Binds)); an empty one disables the port. The surrounding process applies
        /// `threads`, and the settings for logging and restoring.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct ServeOptions {$(
            #[doc = concat!("The value of [`quorate_settings::", stringify!($setting), "`].")]
            pub $field: $value,
        )+}

        impl Default for ServeOptions {
            fn default() -> Self {
                Self { $($field: $setting.default_value(),)+ }
            }
        }

        impl ServeOptions {
            /// Returns the value of each setting, for people. Secrets are only ever given as the paths of files.
            pub(crate) fn by_name(&self) -> BTreeMap<&'static str, String> {
                BTreeMap::from([$(($setting.name, format!("{:?}", self.$field)),)+])
            }

            /// Returns the configured files that hold secrets, with the name of each one's setting.
            pub(crate) fn secret_files(&self) -> Vec<(&'static str, FileContents, &Path)> {
                let files = [$(($setting.name, $setting.secret_file(&self.$field)),)+].into_iter();
                files.filter_map(|(name, file)| file.map(|(contents, path)| (name, contents, path))).collect()
            }

            /// Returns the settings that `CONFIG GET` knows by the same name, with their values.
            pub(crate) fn redis_settings(&self) -> BTreeMap<&'static str, String> {
                let texts = [$(($setting.name, $setting.redis_text(&self.$field)),)+].into_iter();
                texts.filter_map(|(name, text)| Some((name, text.filter(|_| is_redis_setting(name))?))).collect()
            }

            pub(super) fn check_bounds(&self) -> Result<(), OutOfBounds> {
                $($setting.check_bounds(&self.$field)?;)+
                Ok(())
            }
        }
    };
}

with_settings!(serve_options);

fn is_redis_setting(name: &str) -> bool {
    settings().iter().any(|row| row.scope == Scope::Node && row.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_get_shows_every_setting_that_it_knows_by_name() {
        let options = ServeOptions {
            unixsocketperm: 0o770,
            tls_key_file: Some("key.pem".into()),
            ..ServeOptions::default()
        };
        let shown = options.redis_settings();
        let known: Vec<_> = options.by_name().into_keys().filter(|name| is_redis_setting(name)).collect();
        assert_eq!(shown.keys().copied().collect::<Vec<_>>(), known);
        let values =
            ["unixsocketperm", "tls-key-file", "tls-cert-file", "cluster-enabled"].map(|name| &shown[name]);
        assert_eq!(values, ["770", "key.pem", "", "no"]);
    }

    #[test]
    fn only_configured_files_with_secrets_are_listed() {
        let options = ServeOptions {
            tls_key_file: Some("key.pem".into()),
            tls_cert_file: Some("cert.pem".into()),
            ..ServeOptions::default()
        };
        assert_eq!(
            options.secret_files(),
            [("tls-key-file", FileContents::OtherSecret, Path::new("key.pem"))]
        );
    }
}
