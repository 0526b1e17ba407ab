# Calls .ci/run for each change, and .ci/release every night. The jobs for other platforms are steps of the latter.
# This workflow has been checked with actionlint, but has never run.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    # The suites need Debian, and root with the right to mount and to create namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The suites build released versions from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: |
          git config --system --add safe.directory "$PWD"
          rustup component add clippy llvm-tools rustfmt
          tests/packages python3

      - if: github.event_name != 'schedule'
        run: .ci/run

      # The check takes longer than a job may, so each night resumes the pass in the last one's record.
      - if: github.event_name == 'schedule'
        uses: actions/cache/restore@v4
        with:
          path: .ci/record.json
          key: record-${{ github.run_id }}
          restore-keys: record-
      - if: github.event_name == 'schedule'
        run: .ci/release --minutes 340 --again
      - if: always() && github.event_name == 'schedule'
        uses: actions/cache/save@v4
        with:
          path: .ci/record.json
          key: record-${{ github.run_id }}

  arm64:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: |
          git config --system --add safe.directory "$PWD"
          rustup target add aarch64-unknown-linux-gnu
          cargo build --locked
      - run: QUORATE=target/debug/quorate tests/platforms/arm64

  macos:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: rustup target add aarch64-apple-darwin
      - run: tests/platforms/macos
