//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input does not round-trip.

/// Fuzzes the body of `POST /v1/undo`.
pub fn restores(bytes: &[u8]) -> bool {
    let Ok(restores) = crate::undo::decode_restores(bytes.to_vec().into()) else { return false };
    let mut written = Vec::new();
    restores.iter().for_each(|restore| restore.encode(&mut written));
    assert_eq!(written, bytes);
    true
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: quorate_fuzzing::Allocator = quorate_fuzzing::Allocator;
