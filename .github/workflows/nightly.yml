name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-latest
    outputs:
      tasks: ${{ steps.list.outputs.tasks }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: |
          cargo xtask test --deep --list > parts
          echo "tasks=$(jq -Rnc '["ci", "breaks", "test --deep --part " + inputs]' parts)" >> "$GITHUB_OUTPUT"

  check:
    needs: plan
    name: cargo xtask ${{ matrix.task }}
    strategy:
      fail-fast: false
      matrix:
        task: ${{ fromJSON(needs.plan.outputs.tasks) }}
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      # The tested server versions are Debian 12's. Some tests create PID, mount and time namespaces.
      image: rust:1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          # The compatibility checks build the released commits.
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: matrix.task == 'ci'
        run: cargo install --locked cargo-deny cargo-semver-checks && cargo install --locked cargo-about --features cli
      # The deep tier builds etcd, and runs other languages' lock libraries against ours.
      - if: matrix.task != 'ci'
        uses: actions/setup-go@v5
        with:
          go-version-file: tests/servers/etcd/go.mod
          cache: false
      - if: matrix.task != 'ci'
        run: apt-get update && apt-get install -y --no-install-recommends default-jdk-headless maven
      # The released CLIs never change. They are saved before any test can fail.
      - if: contains(matrix.task, 'released') || matrix.task == 'breaks'
        id: clis
        uses: actions/cache/restore@v4
        with:
          path: target/servers/bin/leasehold-*
          key: released-clis-bookworm-${{ hashFiles('crates/leasehold-testkit/src/servers/programs.rs') }}
          restore-keys: released-clis-bookworm-
      - if: steps.clis.outcome == 'success'
        run: cargo xtask test --deep --part released-clis
      - if: steps.clis.outcome == 'success' && steps.clis.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: target/servers/bin/leasehold-*
          key: ${{ steps.clis.outputs.cache-primary-key }}
      - if: matrix.task == 'breaks'
        run: cargo xtask servers install --deep
      - run: cargo xtask ${{ matrix.task }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ strategy.job-index }}
          path: target/test-output
