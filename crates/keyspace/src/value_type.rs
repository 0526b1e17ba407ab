//! The types of values, and Redis' names for them.

macro_rules! value_types {
    ($($variant:ident = $name:literal,)+) => {
        /// The type of a [`Value`](crate::Value).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ValueType {
            $(#[doc = concat!("`", $name, "`")] $variant,)+
        }

        impl ValueType {
            /// The names of all types.
            pub const NAMES: &[&str] = &[$($name),+];

            /// Redis' name of the type, as `TYPE` replies.
            pub fn name(self) -> &'static str {
                Self::NAMES[self as usize]
            }

            /// Parses a reply of `TYPE`. Returns `None` for an unsupported type, and for `none`.
            pub fn named(name: &[u8]) -> Option<ValueType> {
                [$(ValueType::$variant),+].into_iter().find(|known| known.name().as_bytes() == name)
            }
        }
    };
}

value_types! {
    String = "string",
    Hash = "hash",
    List = "list",
    Set = "set",
    SortedSet = "zset",
    Stream = "stream",
}
