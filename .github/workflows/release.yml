name: Release

on:
  push:
    tags: ["v*"]
  # Builds and assembles everything, and uploads no release.
  workflow_dispatch:

permissions:
  contents: read

env:
  # The oldest Rust that Leasehold supports. Only the nightly workflow tries the newest.
  RUSTUP_TOOLCHAIN: 1.100.0

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: github.ref_type == 'tag'
        run: cargo xtask release --check "$GITHUB_REF_NAME"

  dist:
    needs: check
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        id: setup
      - run: cargo xtask dist --target ${{ matrix.target }} --test ${{ steps.setup.outputs.store }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/packages/${{ matrix.target }}/
          if-no-files-found: error

  assemble:
    # A target that has failed withholds only its own files. The upload insists on x86-64 Linux.
    if: ${{ !cancelled() && needs.check.result == 'success' }}
    needs: [check, dist]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with:
          path: target/packages
          pattern: "*-*"
      - run: cargo xtask release
      - uses: actions/upload-artifact@v7
        with:
          name: assets
          path: target/assets/
          overwrite: true
      - if: github.ref_type == 'tag'
        run: cargo xtask release --upload "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
