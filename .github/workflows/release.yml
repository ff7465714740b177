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

  release:
    needs: [test, verify, artifacts]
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
      - run: cargo xtask release "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}

  site:
    needs: check
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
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
