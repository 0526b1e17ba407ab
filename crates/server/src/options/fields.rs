//! Generates [`ServeOptions`], its defaults and its bounds check from the table in `quorate_settings`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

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

            pub(super) fn check_bounds(&self) -> Result<(), OutOfBounds> {
                $($setting.check_bounds(&self.$field)?;)+
                Ok(())
            }
        }
    };
}

with_settings!(serve_options);
