//! Classifies a server's error replies.
//!
//! This is where an import depends on their wording. Redis uses the code `ERR` for most errors, so those are matched by
//! phrases that all its versions and forks share.

/// The cause of an error reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The server has no such command.
    UnknownCommand,
    /// It is not ready, and may be a little later.
    NotReady,
    /// A script keeps it busy.
    Busy,
    /// It requires a login.
    NoLogin,
    /// The user may not touch this key.
    KeyForbidden,
    /// There is no such key.
    NoKey,
    /// The key is there already.
    KeyExists,
    /// The key has a value of another type.
    WrongType,
    /// The stream has no such group.
    NoGroup,
    /// The argument of `COMMAND GETKEYS` has no keys.
    TouchesNoKey,
    /// There is no such library of functions.
    NoLibrary,
    /// The library of functions is there already.
    LibraryExists,
    /// The transaction exceeds Quorate's size limit.
    TooLarge,
    /// The command does not fit the current value of its key, as `INCR` on text.
    WrongValue,
    /// Any other error.
    Other,
}

impl Rejection {
    /// Classifies an error reply.
    pub(crate) fn of(text: &[u8]) -> Rejection {
        let text = String::from_utf8_lossy(text).to_ascii_lowercase();
        let (code, words) = text.split_once(' ').unwrap_or((&text, ""));
        match code {
            "clusterdown" | "loading" | "masterdown" | "nomasterlink" => Rejection::NotReady,
            "noauth" => Rejection::NoLogin,
            "busy" => Rejection::Busy,
            "busykey" => Rejection::KeyExists,
            "wrongtype" => Rejection::WrongType,
            "nogroup" => Rejection::NoGroup,
            "busygroup" => Rejection::WrongValue,
            "noperm" if words.contains("access") => Rejection::KeyForbidden,
            "err" => Rejection::by_words(words),
            _ => Rejection::Other,
        }
    }

    /// Whether the error follows from the data alone. Redis ignores such errors while it loads an AOF.
    pub(crate) fn depends_on_data(self) -> bool {
        use Rejection::{KeyExists, NoGroup, NoKey, WrongType, WrongValue};
        matches!(self, NoKey | KeyExists | WrongType | NoGroup | WrongValue)
    }

    fn by_words(words: &str) -> Rejection {
        let known = [
            ("unknown command", Rejection::UnknownCommand),
            ("no such key", Rejection::NoKey),
            ("no key arguments", Rejection::TouchesNoKey),
            ("library not found", Rejection::NoLibrary),
            ("already exists", Rejection::LibraryExists),
            ("too large together", Rejection::TooLarge),
            ("requires the key to exist", Rejection::NoKey),
            ("key does not exist", Rejection::NoKey),
            ("value is not a", Rejection::WrongValue),
            ("would overflow", Rejection::WrongValue),
            ("would produce nan", Rejection::WrongValue),
            ("resulting score is not a number", Rejection::WrongValue),
            ("smaller than the target stream", Rejection::WrongValue),
        ];
        if words == "index out of range" {
            return Rejection::WrongValue;
        }
        known.into_iter().find(|(known, _)| words.contains(known)).map_or(Rejection::Other, |(_, what)| what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_all_versions_are_classified() {
        for (text, expected) in [
            ("ERR unknown command 'FUNCTION'", Rejection::UnknownCommand),
            ("ERR unknown command `FUNCTION`, with args beginning with: `LIST`, ", Rejection::UnknownCommand),
            ("LOADING Redis is loading the dataset in memory", Rejection::NotReady),
            ("BUSY Redis is busy running a script.", Rejection::Busy),
            ("BUSYKEY Target key name already exists.", Rejection::KeyExists),
            ("NOPERM No permissions to access a key", Rejection::KeyForbidden),
            (
                "NOPERM this user has no permissions to access one of the keys used as arguments",
                Rejection::KeyForbidden,
            ),
            ("NOPERM User a has no permissions to run the 'dump' command", Rejection::Other),
            ("ERR no such key", Rejection::NoKey),
            ("ERR The command has no key arguments", Rejection::TouchesNoKey),
            ("ERR Library not found", Rejection::NoLibrary),
            ("ERR Library 'a' already exists", Rejection::LibraryExists),
            ("WRONGTYPE Operation against a key holding the wrong kind of value", Rejection::WrongType),
            ("NOGROUP No such key 'a' or consumer group 'b'", Rejection::NoGroup),
            (
                "ERR The transaction's commands and watched keys are too large together: one entry of the log allows 9 bytes",
                Rejection::TooLarge,
            ),
            ("ERR value is not an integer or out of range", Rejection::WrongValue),
            ("ERR index out of range", Rejection::WrongValue),
            ("ERR DB index is out of range", Rejection::Other),
            ("ERR syntax error", Rejection::Other),
            ("", Rejection::Other),
        ] {
            assert_eq!(Rejection::of(text.as_bytes()), expected, "{text}");
        }
    }
}
