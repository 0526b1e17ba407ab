//! Locates Lua's sources in the package `lua-src`, whether it comes from a registry or a vendor directory.
//!
//! That package can compile Lua, but does not expose the sources' path, so this runs `cargo metadata`. It does so on a
//! probe package that depends only on `lua-src`. That works offline, whereas our own manifest would also need the
//! workspace's dev-dependencies, which a plain build does not download.

use std::path::{Path, PathBuf};
use std::{env, fs, process::Command};

use serde_json::Value;

/// The requirement on `lua-src`, as in `Cargo.toml`.
const VERSION: &str = "=551.1.1";

/// Returns the directory of Lua's sources. The probe package is created below `out`.
pub(crate) fn dir(out: &Path) -> PathBuf {
    assert!(include_str!("../Cargo.toml").contains(VERSION), "Cargo.toml must require lua-src {VERSION}");
    let probe = out.join("probe");
    fs::create_dir_all(&probe).expect("OUT_DIR is writable");
    let manifest = format!(
        "[package]\nname = 'probe'\n[lib]\npath = 'none.rs'\n[workspace]\n[dependencies]\nlua-src = '{VERSION}'\n"
    );
    fs::write(probe.join("Cargo.toml"), manifest).expect("OUT_DIR is writable");
    // The lock file of an earlier build may name packages that are no longer available.
    let _ = fs::remove_file(probe.join("Cargo.lock"));
    // Keep the working directory: Cargo searches for its configuration, such as source replacement, from there.
    let output = Command::new(env::var_os("CARGO").expect("Cargo sets CARGO"))
        .args(["metadata", "--format-version=1", "--offline", "--manifest-path"])
        .arg(probe.join("Cargo.toml"))
        .output()
        .expect("Cargo can be run");
    assert!(output.status.success(), "cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let manifest = packages
        .find(|package| package["name"] == "lua-src")
        .and_then(|package| package["manifest_path"].as_str());
    Path::new(manifest.expect("cargo metadata lists lua-src")).with_file_name("lua-5.1.5")
}
