//! Compiles Lua as a library that `mlua` links: the sources of `lua-src`, with `lua-5.1.5.patch` and the files in `c/`.

#![expect(clippy::disallowed_methods, reason = "a build script reads files and the environment")]

mod sources;

use std::path::{Path, PathBuf};
use std::{env, fs};

const PATCH: &str = "lua-5.1.5.patch";
/// Set by `tests/lua-checks/run`. It is not a Cargo feature, because `--all-features` must give a normal build.
const CHECKS: &str = "QUORATE_LUA_CHECKS";

fn main() {
    for input in ["build", "c", PATCH] {
        println!("cargo::rerun-if-changed={input}");
    }
    println!("cargo::rerun-if-env-changed={CHECKS}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let patched = out.join("lua-5.1.5");
    copy_files(&sources::dir(&out), &patched);
    apply_patch(&patched);

    let files = [sorted_files(&patched), sorted_files(Path::new("c"))].concat();
    let mut build = cc::Build::new();
    build
        .files(files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "c")))
        .include(".")
        .include(&patched)
        .warnings(false)
        // A fused multiply-add rounds once instead of twice, so results would differ between CPUs.
        .flag_if_supported("-ffp-contract=off")
        // `char` is unsigned on arm64 Linux.
        .flag("-fsigned-char")
        // Indexes near the limits of `int` overflow in `unpack` and `luaH_getnum` (CVE-2025-46817).
        .flag("-fwrapv")
        // In every profile, because tests run millions of Lua instructions.
        .opt_level(2)
        .cargo_metadata(false);
    if env::var_os("CARGO_CFG_UNIX").is_some() {
        build.define("LUA_USE_POSIX", None);
    }
    if env::var_os(CHECKS).is_some() {
        enable_checks(&mut build);
    }
    build.compile("lua5.1");
    // The whole archive, because the linker may see it before the code that calls it.
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=static:+whole-archive=lua5.1");
}

/// Enables Lua's assertions and GCC's AddressSanitizer.
fn enable_checks(build: &mut cc::Build) {
    // With `LUA_USE_APICHECK`, luaconf.h includes assert.h.
    build.define("LUA_USE_APICHECK", None).define("lua_assert", "assert");
    build.flag("-fsanitize=address").opt_level(1).debug(true).force_frame_pointer(true);
    println!("cargo::rustc-link-lib=asan");
}

/// Copies contents only: `fs::copy` would keep the permissions of read-only sources.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("OUT_DIR is writable");
    for path in sorted_files(from) {
        let contents = fs::read(&path).expect("Lua's sources are readable");
        fs::write(to.join(path.file_name().expect("a file has a name")), contents)
            .expect("OUT_DIR is writable");
    }
}

/// Patches the files in `dir`. The build fails if a hunk does not apply.
fn apply_patch(dir: &Path) {
    let text = fs::read_to_string(PATCH).expect("the patch is readable");
    // `diffy` parses the diff of one file at a time. The text before the first one is the patch's introduction.
    let starts: Vec<usize> =
        text.match_indices("\ndiff --git ").map(|(at, _)| at + 1).chain([text.len()]).collect();
    assert!(starts.len() > 1, "{PATCH} has no `diff --git` line");
    for bounds in starts.windows(2) {
        let patch = diffy::Patch::from_str(&text[bounds[0]..bounds[1]])
            .unwrap_or_else(|error| panic!("{PATCH} is malformed: {error}"));
        let name =
            patch.modified().and_then(|name| name.strip_prefix("b/")).expect("a diff has `+++ b/FILE`");
        let original =
            fs::read_to_string(dir.join(name)).unwrap_or_else(|error| panic!("cannot read {name}: {error}"));
        let patched = diffy::apply(&original, &patch)
            .unwrap_or_else(|error| panic!("{PATCH} does not apply to {name}: {error}"));
        fs::write(dir.join(name), patched).expect("OUT_DIR is writable");
    }
}

/// Lists a directory in a fixed order, so that the build is reproducible.
fn sorted_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory is readable");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the directory is readable").path()).collect();
    paths.sort();
    paths
}
