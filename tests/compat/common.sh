# shellcheck shell=bash
# Shared by the scripts of this directory. Sets `compat` to this directory and `root` to the repository.
compat=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck disable=SC2034 # the scripts use it
root=$(cd "$compat/../.." && pwd)

# describe CHECKOUT TARGET: writes rustdoc's JSON for the library and the crates that it exposes to TARGET/doc.
# The format needs RUSTC_BOOTSTRAP, which makes Cargo rebuild dependencies, so TARGET is not the usual directory.
describe() {
    local name packages=()
    for name in node commands engine keyspace machine raft raft-types recovery resp script service settings storage \
        tls tls-core; do
        [ ! -d "$1/crates/$name" ] || packages+=(--package "quorate-$name")
    done
    # Without private items, rustdoc omits the members of a type that is reachable but has no public path.
    local flags="-Z unstable-options --output-format json --document-hidden-items --document-private-items -A warnings"
    (cd "$1" && RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS=$flags \
        cargo doc --quiet --locked --no-deps --lib --target-dir "$2" --features "$(features "$1")" "${packages[@]}")
}

# features CHECKOUT: prints the library's features. --all-features would add those that other crates have for tests.
# The names are unqualified: quorate-node/NAME would select the library's dev-dependency on itself.
features() {
    sed -n '/^\[features\]/,/^\[/s|^\([a-z0-9_-]*\) *=.*|\1|p' "$1/crates/node/Cargo.toml" | paste -sd ,
}

# library MODE TARGET: see library.py.
library() {
    python3 -B "$compat/library.py" "$1" "$2/doc"
}

# Copies the lines of a program that are in no VERSION/library.rs.
unlisted() {
    grep -vxFf <(sed 's|^// Broken since [0-9.]*: ||' "$compat"/*/library.rs) || [ $? -eq 1 ]
}
