//! Every platform gives the results of x86-64 with glibc. `tests/platforms/arm64` also runs these tests under emulation.

use quorate_script::{Limits, sha1_hex};

use super::{Echo, RUNTIMES, check, run_within};

/// The reply of `platforms.lua` in each runtime. After a change of that script, take them from x86-64 with glibc.
const DIGESTS: [&str; 4] = [
    "ac515ad315f7b3132b2caa0263b8b32ba40212ec",
    "7f121961ac1d6278df0f5d6019e4c7cdfa716829",
    "b57c456e293bb0d79e022cec757b6b2cdff0d1a3",
    "b57c456e293bb0d79e022cec757b6b2cdff0d1a3",
];

#[test]
fn edge_values_are_frozen() {
    for (runtime, digest) in RUNTIMES.into_iter().zip(DIGESTS) {
        let limits = Limits { runtime, ..Limits::RUN };
        let reply = run_within(limits, &mut Echo::default(), include_str!("platforms.lua"), &[], &[]);
        assert!(reply.starts_with('*'), "{runtime:?}: {reply}");
        assert_eq!(sha1_hex(reply.as_bytes()), digest, "{runtime:?}: {}", reply.replace(" $", "\n"));
    }
}

#[test]
fn behaviour_that_c_leaves_open_is_that_of_x86_64_with_glibc() {
    check(&[
        ("return select(2, pcall(math.fmod, 'x', 'y')):match('#%d')", "$2 #2"),
        ("return select(2, pcall(math.ldexp, 'x', 'y')):match('#%d')", "$2 #2"),
        ("return select(2, math.frexp(1/0))", ":0"),
        ("return ('%d'):format(1e300)", "$20 -9223372036854775808"),
        ("return 0/0 .. math.sqrt(-1) .. math.log(-1)", "$12 -nan-nan-nan"),
        ("return ('%03s|%#g'):format('a', 999999.5)", "$10   a|1.e+06"),
        ("return tonumber('0b11', 2) == nil", ":1"),
    ]);
}
