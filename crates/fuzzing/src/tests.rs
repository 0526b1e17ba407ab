use super::*;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Parses a sequence of parts with one-byte length prefixes. Panics on an `x` in a part.
fn parts(mut input: &[u8]) -> bool {
    while let Some((length, rest)) = input.split_first() {
        let Some((part, rest)) = rest.split_at_checked(usize::from(*length)) else { return false };
        assert!(!part.contains(&b'x'), "an x");
        input = rest;
    }
    true
}

fn failure(parser: Parser, inputs: u64) -> String {
    let failed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| parser.fuzz(inputs)));
    failed.expect_err("it is found").downcast_ref::<String>().expect("a text").clone()
}

#[test]
fn panic_is_found_and_shrunk() {
    let valid = vec![b"\x03abc\x05hello\x00\x02yz".to_vec()];
    let message = failure(Parser::new("test", parts, valid).words(["x"]), 20_000);
    assert!(message.contains("an x"), "{message}");
    assert!(
        message.contains(
            r#"3 bytes:
b"\x02x0""#
        ),
        "{message}"
    );
    assert!(message.contains("QUORATE_SEED="), "{message}");
}

#[test]
fn excessive_allocation_is_found() {
    let trusts_length = |input: &[u8]| {
        let length = input.first_chunk().map_or(0, |length| u32::from_le_bytes(*length)) as usize;
        drop(std::hint::black_box(Vec::<u8>::with_capacity(length)));
        length + 4 == input.len()
    };
    let message = failure(Parser::new("test", trusts_length, vec![b"\x03\0\0\0abc".to_vec()]), 20_000);
    assert!(message.contains("allocate"), "{message}");
}

#[test]
fn accepted_truncation_is_found() {
    let message = failure(Parser::new("test", parts, vec![b"\x01a\x01b".to_vec()]).rejects_truncated(), 0);
    assert!(message.starts_with("cut at 0 of 4"), "{message}");
}

#[test]
fn rejected_example_is_found() {
    assert!(failure(Parser::new("test", parts, vec![b"\x09a".to_vec()]), 0).contains("not accepted"));
}

#[test]
fn input_depends_only_on_seed() {
    let parser = Parser::new("test", parts, vec![b"\x03abc\x05hello".to_vec(), b"\x01a".to_vec()]);
    let inputs: Vec<_> = (0..300).map(|seed| parser.input(seed)).collect();
    assert!((0..300).rev().all(|seed| parser.input(seed) == inputs[seed as usize]));
    assert!(inputs.iter().any(|input| input.len() > INPUT_BYTES_MAX / 2), "some are long");
    let accepted = inputs.iter().filter(|input| parts(input)).count();
    assert!((30..270).contains(&accepted), "some are still valid, and some are not: {accepted}");
}
