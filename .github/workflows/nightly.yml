name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The oldest Rust that Leasehold supports. Only the job `newest` tries the newest.
  RUSTUP_TOOLCHAIN: 1.100.0
  # Each night tries new cases. To replay a failure, set this to the run's number.
  PROPTEST_RNG_SEED: ${{ github.run_number }}

jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs:
      tasks: ${{ steps.list.outputs.tasks }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - id: list
        run: |
          cargo xtask test --deep --list > parts
          echo "tasks=$(jq -Rnc '["ci", "breaks", "test --deep --part " + inputs]' parts)" >> "$GITHUB_OUTPUT"

  # What changes without a commit: the compiler's lints, and the advisories and releases of dependencies.
  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --component clippy
      - run: cargo install --locked cargo-deny && cargo deny check advisories
      # A program that depends on the library does not use our lock file.
      - if: ${{ !cancelled() }}
        run: cargo update
      - if: ${{ !cancelled() }}
        run: cargo clippy --workspace --all-targets --all-features -- -D warnings
      - if: ${{ !cancelled() }}
        run: cargo xtask test --quick

  check:
    needs: plan
    name: cargo xtask ${{ matrix.task }}
    strategy:
      fail-fast: false
      matrix:
        task: ${{ fromJSON(needs.plan.outputs.tasks) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The tested server versions are Debian 12's. Some tests create PID, mount and time namespaces.
      image: rust:1.100.0-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          # Some tests build the previous release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # Debian 12's own versions are too old.
      - run: |
          micromamba create -y -p /opt/tools -c conda-forge python=3.15 nodejs=26 openjdk=25 maven=3.10 go-nocgo=1.27
          echo /opt/tools/bin >> "$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: matrix.task == 'ci'
        run: |
          rustup component add clippy rustfmt
          cargo install --locked cargo-deny@0.22.3
          cargo install --locked cargo-about@0.9.3 --features cli
      # The previous release's CLI never changes. It is saved before any test can fail.
      - if: endsWith(matrix.task, 'released') || contains(matrix.task, 'released-cli') || matrix.task == 'breaks'
        id: cli
        uses: actions/cache/restore@v5
        with:
          path: target/servers/bin/leasehold-*
          key: released-cli-bookworm-${{ hashFiles('crates/leasehold-testkit/src/servers/programs.rs') }}
      - if: steps.cli.outcome == 'success'
        run: cargo xtask test --deep --part released-cli
      - if: steps.cli.outcome == 'success' && steps.cli.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: target/servers/bin/leasehold-*
          key: ${{ steps.cli.outputs.cache-primary-key }}
      - if: matrix.task == 'breaks'
        run: cargo xtask servers install --deep
      - run: cargo xtask ${{ matrix.task }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ strategy.job-index }}
          path: target/test-output
