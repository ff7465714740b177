name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests mount disks and trace processes, and fail in CI if they may not. As root on Debian,
    # xtask also installs the tools that they need.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      # The checkout belongs to the runner's user, and git would refuse it for root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # It installs the pinned versions of Go and ShellCheck.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: cargo xtask test
      # The tests have built the binaries and the page.
      - run: cargo xtask site --no-build
