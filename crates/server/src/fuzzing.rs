//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input violates an invariant. The admin API is fuzzed from its OpenAPI document instead.

use crate::{Binds, HostPort, PeerPattern};

/// Checks that an address round-trips through formatting and parsing.
pub fn address(text: &[u8]) -> bool {
    let Some(address) = std::str::from_utf8(text).ok().and_then(|text| HostPort::parse(text).ok()) else {
        return false;
    };
    assert_eq!(HostPort::parse(&address.to_string()).expect("what was shown"), address);
    true
}

/// The addresses of a port.
pub fn binds(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_ok_and(|text| {
        Binds::parse(text).is_ok_and(|binds| {
            assert!(binds.hosts().len() <= text.len());
            true
        })
    })
}

/// Checks that a pattern gives different nodes different, valid addresses.
pub fn pattern(text: &[u8]) -> bool {
    let Some(pattern) = std::str::from_utf8(text).ok().and_then(|text| PeerPattern::parse(text).ok()) else {
        return false;
    };
    assert!(HostPort::parse(&pattern.address(1)).is_ok());
    assert_ne!(pattern.address(1), pattern.address(2));
    true
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    const WORDS: [&str; 10] = ["[", "]", ":", "*", "-", ",", " ", "%eth0", "\u{a0}", "65536"];

    #[test]
    fn any_address() {
        let valid = ["a.example:1", "[::1]:6379", "0.0.0.0:0", "localhost:65535"];
        Parser::new("server-address", address, valid.map(|text| text.as_bytes().to_vec()).into())
            .words(WORDS)
            .fuzz(4000);
    }

    #[test]
    fn any_pattern() {
        let valid = ["db-{0}.peers.svc:16379", "10.0.0.{1}:1", "[fd00::{1}]:1"];
        Parser::new("server-pattern", pattern, valid.map(|text| text.as_bytes().to_vec()).into())
            .words(WORDS)
            .fuzz(4000);
    }

    #[test]
    fn any_addresses() {
        let valid = ["10.0.0.5:6379 127.0.0.1:6379 -[fd00::5]:6379", "a:1,b:2", ""];
        Parser::new("server-binds", binds, valid.map(|text| text.as_bytes().to_vec()).into())
            .words(WORDS)
            .fuzz(4000);
    }
}
