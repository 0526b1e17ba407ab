//! Compiles Lua as a library that `mlua` finds: the sources as their package has them, with our changes.

mod changes;
mod sources;
mod v2;

use std::{env, fs, path::Path, path::PathBuf};

fn main() {
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-changed=c");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    let changed = out.join("lua-5.1.5");
    fs::create_dir_all(&changed).expect("a folder that can be written");
    write_changed(&sources::folder(&out), &changed);
    let mut build = cc::Build::new();
    build
        .files(
            [files(&changed), files(Path::new("c"))]
                .concat()
                .into_iter()
                .filter(|path| path.extension().is_some_and(|ending| ending == "c")),
        )
        .include(".")
        .include(&changed)
        .warnings(false)
        // A multiplication and an addition are two roundings, on processors that could do with one as well.
        .flag_if_supported("-ffp-contract=off")
        // Indexes near the limits of `int` overflow in `unpack` and `luaH_getnum` (CVE-2025-46817).
        .flag("-fwrapv")
        // Tests count in millions of instructions.
        .opt_level(2)
        .cargo_metadata(false);
    if env::var_os("CARGO_CFG_UNIX").is_some() {
        build.define("LUA_USE_POSIX", None);
    }
    build.compile("lua5.1");
    // Whole, as it may be linked before what calls it.
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=static:+whole-archive=lua5.1");
}

fn write_changed(sources: &Path, changed: &Path) {
    let mut done = 0;
    for path in files(sources) {
        let name = path.file_name().and_then(|name| name.to_str()).expect("names of letters");
        let text = fs::read_to_string(&path).expect("sources are text");
        let (text, count) = changes::apply(name, text);
        done += count;
        fs::write(changed.join(name), text).expect("a folder that can be written");
    }
    assert_eq!(done, changes::count(), "each change is to a file that is there");
}

/// In order, so that the library is the same each time.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder that can be read");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a folder that can be read").path()).collect();
    paths.sort();
    paths
}
