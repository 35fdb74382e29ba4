name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # `make compat` builds earlier releases.
      - name: Install the system packages
        run: |
          sudo scripts/setup.sh tools luacheck
          sudo chown -R "$USER" .tools
      - run: scripts/setup.sh cargo-nextest
      - run: make test test-all compat

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: brew install valkey cargo-nextest
      - run: make test

  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: cargo test --test offline --test portable --features tokio,tls-ring,serde
        shell: bash

  oldest-compiler:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      # `release-check` would skip the step if it could not install the compiler.
      - run: rustup toolchain install --profile minimal "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make release-check ONLY=msrv
