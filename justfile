# `just check` runs the formatting, lint, documentation, test and dependency checks without changing any file.
# `just fix` applies automatic fixes and regenerates expected output.

check: fmt-check clippy doc test deny

fmt-check:
    cargo fmt --all --check

clippy:
    cargo clippy --workspace --all-targets --locked -- -D warnings

doc:
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked

test:
    cargo test --workspace --locked

deny:
    cargo deny check

fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    QUORATE_BLESS=1 cargo test -p quorate-commands
