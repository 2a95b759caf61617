# On Linux this only calls .ci/run, so that a clone can run the same checks. actionlint accepts this file,
# but it has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-latest
    # The tests take their servers from Debian's packages.
    container: rust:1-bookworm
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # "" is the default stages. The extended checks run each week, and by hand.
        stages: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '["", "deny workflow"]'
          || '["all_servers", "all_stores", "all_peers", "older_releases", "all_features platforms oldest_rust",
          "lower_bounds docs_rs packages", "semver", "advisories", "providers loom", "mutex_order",
          "simulator", "drill soak fuzz"]') }}
    steps:
      - uses: actions/checkout@v4
        with:
          # Released clients are built from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-go@v5
        if: matrix.stages == 'all_stores' || matrix.stages == 'all_peers'
        with:
          go-version: stable
      - name: Install what .ci/run expects
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless jq maven npm python3-pip python3-venv
      # Fails if Cargo.lock is out of date, which the stages would otherwise update in silence.
      - run: cargo fetch --locked
      - run: .ci/run ${{ matrix.stages }}

  # The README's commands. Untried: for macOS, the code has only been type-checked.
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo run --locked -p distlock-examples --example oversell
      # With the system's bash 3.2, even if Homebrew has a newer one.
      - run: /bin/bash tests/run

  # Untried: the example has run only under Wine. The tests need Unix.
  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo run --locked -p distlock-examples --example oversell
      - run: cargo build --locked -p distlock-examples --examples --all-features
