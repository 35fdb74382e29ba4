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
    name: Linux (skips interop tests and newer server features)
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # `make compat` builds the last release.
      - name: Install the system packages
        run: |
          sudo scripts/setup.sh tools luacheck
          sudo chown -R "$USER" .tools
      - run: scripts/setup.sh cargo-nextest
      - name: Allow user namespaces, and let them reach the checkout
        run: |
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          chmod o+x "$HOME"
      # Some tests need root to switch users, or to create process and time namespaces.
      - run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" make test test-all compat
      - name: Fail if other tests were skipped
        # The maintenance drill omits one assertion if the machine has stalled.
        run: |
          . scripts/results.sh
          skips target/test/*.xml target/test-all/*.xml >"$RUNNER_TEMP/skips"
          if grep -vE '^interop::|: (this|the) server (knows|does not|applies|lets)|: the pause took ' "$RUNNER_TEMP/skips"; then exit 1; fi

  macos:
    name: macOS (skips Linux-only, long and interop tests, and other server versions)
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - name: Install the system packages
        run: |
          brew install valkey cargo-nextest openssl@3 prometheus stunnel
          echo "$(brew --prefix openssl@3)/bin" >>"$GITHUB_PATH"
      - run: make setup-all test
      - name: Fail if a test lacked one of those packages
        run: |
          . scripts/results.sh
          skips target/test/*.xml >"$RUNNER_TEMP/skips"
          if grep -E 'there is no .(openssl|promtool|redis-cli|stunnel)|without TLS' "$RUNNER_TEMP/skips"; then exit 1; fi

  windows:
    name: Windows (skips all tests that need a server)
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: cargo test --test offline --test portable --features tokio,tls-ring,serde
        shell: bash

  # Redis and Valkey have no Windows build, so the Windows client meets real servers only here.
  wine:
    name: Windows build under Wine, with servers
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - name: Install the system packages
        run: |
          sudo scripts/setup.sh wine
          sudo chown -R "$USER" .tools
      - run: scripts/windows.sh

  oldest-compiler:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      # `release-check` would skip the step if it could not install the compiler.
      - run: rustup toolchain install --profile minimal "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make release-check ONLY=msrv
