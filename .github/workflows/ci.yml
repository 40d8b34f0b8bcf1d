name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  last-release:
    uses: ./.github/workflows/last-release.yml

  test:
    if: github.event_name != 'schedule'
    needs: last-release
    strategy:
      fail-fast: false
      matrix:
        phase: [lint, unit, process, programs, system]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # .ci/run installs Debian's packages.
      image: rust:1.100-bookworm
      # Tests mount file systems and use io_uring.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # .ci/run installs Python, Node.js and Java with it: Debian 12's are too old.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/cache/restore@v6
        with:
          path: target/last-release
          key: last-release-${{ hashFiles('.ci/last-release') }}
          fail-on-cache-miss: true
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run ${{ matrix.phase }}

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.100.0"
          arguments: --locked
          command: check
          command-arguments: advisories bans licenses sources
