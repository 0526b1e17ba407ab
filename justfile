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

# After an edit: formatting, all but the slowest unit tests, golden scripts and a few seeds, in the build of `test`.
quick: fmt-check
    PROPTEST_CASES=8 cargo test --workspace --locked --quiet \
        --lib --bins --test golden -- --skip fuzzing --skip openrafts_suite \
        --skip backtracking_is_bounded --skip scanning_commands_cost --skip a_lock_of_a_second \
        --skip every_command_in_every_state --skip another_commit --skip no_more_requests_than_versions \
        --skip replication::read_index --skip won_the_race --skip compaction_changes_no_contents
    QUORATE_SEEDS=6 cargo test --workspace --locked --quiet --test simulation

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
