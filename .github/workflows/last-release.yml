# Caches the program that the upgrade tests start from. It is built once for each release.
name: Last release

on: workflow_call

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/cache@v6
        with:
          path: target/last-release
          key: last-release-${{ hashFiles('.ci/last-release') }}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run last-release
