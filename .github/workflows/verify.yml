# Runs `cargo xtask verify`. Each of its steps is a job, because one job may take only six hours.
name: Verify

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0
  # etcd, Go and the Go suites come from Debian unstable as it was at this moment, so that no upload
  # to Debian can block a release. tests/long/compat/README.md says how to move it.
  DEBIAN_MIRROR: https://snapshot.debian.org/archive/debian/20261030T120000Z/

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: |
          steps=$(cargo xtask verify --list)
          echo "steps=$steps" >> "$GITHUB_OUTPUT"

  verify:
    name: ${{ matrix.step }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The checks create namespaces, mount disks and trace processes, and fail in CI if they may not.
    # As root on Debian, xtask also installs the tools that they need.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade check builds release 0.5.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and git would refuse it for root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: cargo xtask verify "$STEP"
        env:
          STEP: ${{ matrix.step }}
