//! The macros that expand the table: a constant for each row, `EngineSettings`, and macros for other crates.

/// Expands the table. `table.rs` describes the syntax of a row.
macro_rules! settings {
    ($($group:literal {$(
        $(#[doc = $doc:literal])+
        $id:ident: $type:ty = $name:literal, $default:expr $(, $allowed:expr)?
            => $field:ident: $value:ty $(as $kind:ident)? $(, $reader:ident)?;
    )+})+) => {
        $($(
            #[doc = concat!("`", $name, "`")]
            pub const $id: $type = Setting {
                name: $name,
                group: $group,
                doc: concat!($($doc),+).trim_ascii_start(),
                default: $default,
                allowed: ($($allowed)?),
            };
        )+)+

        engine_settings! { $($($($reader $id => $field: $value;)?)+)+ }

        /// Calls a macro with every setting, as `CONSTANT => field: Type[ as KIND];`. The caller imports the types
        /// if it uses them.
        #[macro_export]
        macro_rules! with_settings {
            ($callback:ident) => {
                $callback! { $($($id => $field: $value $(as $kind)?;)+)+ }
            };
        }

        /// Expands to the name and the description of a constant's setting, as a literal for `#[doc]`.
        #[macro_export]
        macro_rules! description {$($(
            ($id) => { concat!("The setting `", $name, "`.", $($doc),+) };
        )+)+}
    };
}

/// Expands the rows that are marked `engine`.
macro_rules! engine_settings {
    ($(engine $id:ident => $field:ident: $value:ty;)+) => {
        /// The settings of the rows that are marked `engine`, which the node and Raft read.
        /// `quorate::NodeBuilder` has a method for each.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct EngineSettings {$(
            #[doc = concat!("The value of [`", stringify!($id), "`].")]
            pub $field: $value,
        )+}

        impl Default for EngineSettings {
            fn default() -> Self {
                Self { $($field: $id.default_value(),)+ }
            }
        }

        /// Calls a macro with every field of [`EngineSettings`], as `CONSTANT => field: Type;`.
        #[macro_export]
        macro_rules! with_engine_settings {
            ($callback:ident) => {
                $callback! { $($id => $field: $value;)+ }
            };
        }

        /// Copies the [`EngineSettings`] from a struct that has a field for each setting.
        #[macro_export]
        macro_rules! engine_settings_of {
            ($options:expr) => {
                $crate::EngineSettings { $($field: Clone::clone(&$options.$field),)+ }
            };
        }
    };
}

pub(crate) use {engine_settings, settings};
