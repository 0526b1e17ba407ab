//! Generates the parser and formatter of each setting from the table in `quorate_settings`.

use super::Field;
use super::kind::{self, Kind};

/// Selects the parser and formatter: the named [`Kind`], or else the row itself.
macro_rules! kind {
    ($setting:ident) => {
        quorate_settings::$setting
    };
    ($setting:ident $kind:ident) => {
        kind::$kind
    };
}

macro_rules! fields {
    ($($setting:ident => $field:ident: $value:ty $(as $kind:ident)?;)+) => {
        &[$(Field {
            name: quorate_settings::$setting.name,
            group: quorate_settings::$setting.group,
            doc: quorate_settings::$setting.doc,
            placeholder: || kind!($setting $($kind)?).placeholder(),
            allowed: || kind!($setting $($kind)?).allowed(),
            set: |options, text| {
                options.$field = kind!($setting $($kind)?).parse(text)?;
                Ok(())
            },
            show: |options| kind!($setting $($kind)?).show(&options.$field),
        },)+]
    };
}

/// Every setting of a node, in the order of help and documentation.
pub const SETTINGS: &[Field] = quorate_settings::with_settings!(fields);
