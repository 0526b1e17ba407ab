# Shortcuts for the scripts that the CI runs. See docs/testing.md.

# The gate: tests, linters and the quick suites.
check:
    .ci/run

# The gate and the long suites.
check-all:
    .ci/run --all

# The release check, for at most this many minutes. Repeat it to resume.
check-release minutes:
    .ci/release --minutes {{minutes}}

# The tests alone.
test:
    cargo test --workspace --locked

# All linters.
lint: fmt-check clippy doc deny
    .ci/lint scripts

fmt-check:
    .ci/lint fmt

clippy:
    .ci/lint clippy

doc:
    .ci/lint doc

deny:
    .ci/lint deny

# Applies automatic fixes, and regenerates the generated pages and expected output.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    QUORATE_BLESS=1 cargo test -p quorate-commands
    QUORATE_BLESS=1 cargo test -p quorate-server --lib doctor::table
    QUORATE_BLESS=1 cargo test -p quorate-cli --bin quorate
