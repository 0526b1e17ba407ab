//! What a server's error reply is about, as far as an import goes by it.
//!
//! For: the only place of an import where the words of a server decide anything. Redis gives most of its errors the same code, `ERR`,
//! so that these are told apart by what all its versions and kin say in common.
//! Leaves to others: what is done about it.

/// The subject of an error reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The server has no such command.
    UnknownCommand,
    /// It is not ready, and may be a little later.
    NotReady,
    /// A script keeps it busy.
    Busy,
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
    /// The request that was asked about touches no key.
    TouchesNoKey,
    /// There is no such library of functions.
    NoLibrary,
    /// The library of functions is there already.
    LibraryExists,
    /// A Quorate takes no transaction of this size.
    TooLarge,
    /// The command does not fit the current value of its key, as `INCR` on text.
    WrongValue,
    /// Whatever else.
    Other,
}

impl Refusal {
    /// The subject of this error reply.
    pub(crate) fn of(text: &[u8]) -> Refusal {
        let text = String::from_utf8_lossy(text).to_ascii_lowercase();
        let (code, words) = text.split_once(' ').unwrap_or((&text, ""));
        match code {
            "clusterdown" | "loading" | "masterdown" | "nomasterlink" => Refusal::NotReady,
            "busy" => Refusal::Busy,
            "busykey" => Refusal::KeyExists,
            "wrongtype" => Refusal::WrongType,
            "nogroup" => Refusal::NoGroup,
            "busygroup" => Refusal::WrongValue,
            "noperm" if words.contains("access") => Refusal::KeyForbidden,
            "err" => Refusal::by_words(words),
            _ => Refusal::Other,
        }
    }

    /// Whether the error follows from the data alone. Redis ignores such errors while it loads an AOF.
    pub(crate) fn depends_on_data(self) -> bool {
        use Refusal::{KeyExists, NoGroup, NoKey, WrongType, WrongValue};
        matches!(self, NoKey | KeyExists | WrongType | NoGroup | WrongValue)
    }

    fn by_words(words: &str) -> Refusal {
        let known = [
            ("unknown command", Refusal::UnknownCommand),
            ("no such key", Refusal::NoKey),
            ("no key arguments", Refusal::TouchesNoKey),
            ("library not found", Refusal::NoLibrary),
            ("already exists", Refusal::LibraryExists),
            ("too large together", Refusal::TooLarge),
            ("requires the key to exist", Refusal::NoKey),
            ("key does not exist", Refusal::NoKey),
            ("value is not a", Refusal::WrongValue),
            ("would overflow", Refusal::WrongValue),
            ("would produce nan", Refusal::WrongValue),
            ("resulting score is not a number", Refusal::WrongValue),
            ("smaller than the target stream", Refusal::WrongValue),
        ];
        if words == "index out of range" {
            return Refusal::WrongValue;
        }
        known.into_iter().find(|(known, _)| words.contains(known)).map_or(Refusal::Other, |(_, what)| what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_all_versions_are_told_apart() {
        for (text, expected) in [
            ("ERR unknown command 'FUNCTION'", Refusal::UnknownCommand),
            ("ERR unknown command `FUNCTION`, with args beginning with: `LIST`, ", Refusal::UnknownCommand),
            ("LOADING Redis is loading the dataset in memory", Refusal::NotReady),
            ("BUSY Redis is busy running a script.", Refusal::Busy),
            ("BUSYKEY Target key name already exists.", Refusal::KeyExists),
            ("NOPERM No permissions to access a key", Refusal::KeyForbidden),
            (
                "NOPERM this user has no permissions to access one of the keys used as arguments",
                Refusal::KeyForbidden,
            ),
            ("NOPERM User a has no permissions to run the 'dump' command", Refusal::Other),
            ("ERR no such key", Refusal::NoKey),
            ("ERR The command has no key arguments", Refusal::TouchesNoKey),
            ("ERR Library not found", Refusal::NoLibrary),
            ("ERR Library 'a' already exists", Refusal::LibraryExists),
            ("WRONGTYPE Operation against a key holding the wrong kind of value", Refusal::WrongType),
            ("NOGROUP No such key 'a' or consumer group 'b'", Refusal::NoGroup),
            (
                "ERR The transaction's commands and watched keys are too large together: one entry of the log allows 9 bytes",
                Refusal::TooLarge,
            ),
            ("ERR value is not an integer or out of range", Refusal::WrongValue),
            ("ERR index out of range", Refusal::WrongValue),
            ("ERR DB index is out of range", Refusal::Other),
            ("ERR syntax error", Refusal::Other),
            ("", Refusal::Other),
        ] {
            assert_eq!(Refusal::of(text.as_bytes()), expected, "{text}");
        }
    }
}
