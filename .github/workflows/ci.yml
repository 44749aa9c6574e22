name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  # The oldest Rust that Leasehold supports. Only the nightly workflow tries the newest.
  RUSTUP_TOOLCHAIN: 1.100.0

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # The tested server versions are Debian 12's. Some tests create PID, mount and time namespaces.
      image: rust:1.100.0-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # Debian 12's own versions are too old.
      - run: |
          micromamba create -y -p /opt/tools -c conda-forge python=3.15 nodejs=26 openjdk=25 maven=3.10 go-nocgo=1.27
          echo /opt/tools/bin >> "$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: rustc --version > .git/rustc-version
      # Dependencies are over half of the build.
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            target/debug/build/*
            !target/debug/build/leasehold*
          key: dependencies-${{ hashFiles('.git/rustc-version', 'Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}
      - run: bash .ci/run

  # The quick tier, and then the suites of both packages as `dist` installs them.
  native:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      CARGO_PROFILE_DIST_OPT_LEVEL: 0
      CARGO_PROFILE_DIST_LTO: "off"
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        id: setup
      - if: runner.os != 'Windows'
        run: cargo xtask test --quick
      # The rest of the quick tier needs the test kit, which needs Unix.
      - if: runner.os == 'Windows'
        run: cargo test --package leasehold-core
      - run: cargo xtask dist --target ${{ matrix.target }} --test ${{ steps.setup.outputs.store }}
