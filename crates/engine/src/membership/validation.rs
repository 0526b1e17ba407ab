//! Validation of the addresses in admin requests, before they are stored in the membership.

use quorate_settings::HostPort;

use super::admin::{Addresses, Call, Refusal, RefusalKind};
use super::rules::reject;

/// The request with its addresses trimmed, or a refusal that names the first invalid one.
pub(crate) fn with_valid_addresses(mut call: Call) -> Result<Call, Refusal> {
    if let Call::Add { addresses, .. } | Call::SetAddresses { addresses, .. } = &mut call {
        let Addresses { peer, resp, admin, sentinel } = addresses;
        for (name, address) in [("peer", peer), ("resp", resp), ("admin", admin), ("sentinel", sentinel)] {
            *address = address.trim().to_owned();
            if !address.is_empty() {
                HostPort::parse(address)
                    .map_err(|error| reject(RefusalKind::Invalid, format!("{name}: {error}")))?;
            }
        }
    }
    Ok(call)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_trimmed_or_rejected() {
        let add = |peer: &str| Call::Add {
            number: None,
            addresses: Addresses { peer: peer.into(), ..Addresses::default() },
        };
        assert_eq!(with_valid_addresses(add(" a:1\r\n")).expect("valid"), add("a:1"));
        for invalid in ["a", "http://a:1", "a:1, b:1", "a\u{1b}c:1"] {
            let refusal = with_valid_addresses(add(invalid)).expect_err(invalid);
            assert_eq!(refusal.kind, RefusalKind::Invalid);
            assert!(
                refusal.detail.starts_with("peer: invalid address") && !refusal.detail.contains('\u{1b}')
            );
        }
        let addresses = Addresses { resp: "6379".into(), ..Addresses::default() };
        with_valid_addresses(Call::SetAddresses { node: 1, addresses }).expect_err("no host");
    }
}
