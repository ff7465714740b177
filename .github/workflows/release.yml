# CONTRIBUTING.md lists what the owner must set up, under "Publishing".
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: cargo xtask release --check "$GITHUB_REF_NAME"

  test:
    needs: check
    uses: ./.github/workflows/test.yml

  verify:
    needs: check
    uses: ./.github/workflows/verify.yml

  artifacts:
    needs: check
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ runner.arch }}
          path: target/archive
          if-no-files-found: error

  # raft-cli and raft-check for macOS. This job has not been run, nor has any other build for macOS.
  tools:
    needs: check
    strategy:
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: { go-version: 1.26.3, cache: false }
      - run: cargo xtask test hunt
      # raft-cli embeds the page.
      - run: rustup target add wasm32-unknown-unknown
      - run: cargo xtask dist --tools
      - uses: actions/upload-artifact@v4
        with:
          name: macos-${{ runner.arch }}
          path: target/archive/*.tar.gz
          if-no-files-found: error

  release:
    needs: [test, verify, artifacts, tools]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      # One after the other, because both have the files of the page.
      - uses: actions/download-artifact@v5
        with: { name: ARM64, path: target/archive }
      - uses: actions/download-artifact@v5
        with: { name: X64, path: target/archive }
      - uses: actions/download-artifact@v5
        with: { pattern: macos-*, merge-multiple: true, path: target/archive }
      - run: cargo xtask release "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}

  site:
    needs: check
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      # It installs mdBook and lychee.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: cargo xtask site
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site

  publish-site:
    needs: [release, site]
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@v4
