# shellcheck shell=bash
# Shared by the scripts of this directory. Sets `compat` to this directory and `root` to the repository.
compat=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck disable=SC2034 # the scripts use it
root=$(cd "$compat/../.." && pwd)

# describe CHECKOUT TARGET: writes rustdoc's JSON for the library and the crates that it exposes to TARGET/doc.
# The format needs RUSTC_BOOTSTRAP, which makes Cargo rebuild dependencies, so TARGET is not the usual directory.
describe() {
    local name packages=()
    for name in node commands engine keyspace machine raft raft-types recovery resp settings storage tls; do
        [ ! -d "$1/crates/$name" ] || packages+=(--package "quorate-$name")
    done
    (cd "$1" && RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="-Z unstable-options --output-format json --document-hidden-items" \
        cargo doc --quiet --locked --no-deps --lib --target-dir "$2" "${packages[@]}")
}

# library MODE TARGET: see library.py.
library() {
    python3 -B "$compat/library.py" "$1" "$2/doc"
}

# Copies the lines of a program that are in no VERSION/library.rs.
unlisted() {
    grep -vxFf <(sed 's|^// Broken since [0-9.]*: ||' "$compat"/*/library.rs) || [ $? -eq 1 ]
}
