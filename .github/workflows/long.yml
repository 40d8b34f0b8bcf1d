name: Long

on:
  schedule:
    - cron: "43 18 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  last-release:
    uses: ./.github/workflows/last-release.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.100-bookworm
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=[$(.ci/run parts | sed 's/.*/"&"/' | paste -sd,)]" >>"$GITHUB_OUTPUT"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run build
      - uses: actions/upload-artifact@v7
        with:
          name: programs
          path: |
            target/release/payswitch
            target/release/loadgen
            target/release/it
          retention-days: 3

  run:
    needs: [build, last-release]
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.build.outputs.parts) }}
    runs-on: ubuntu-24.04
    # Split a part that outgrows this.
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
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
      - uses: actions/download-artifact@v8
        with:
          name: programs
          path: target/release
      - run: chmod +x target/release/*
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: PAYSWITCH_TEST_PROGRAMS=target/release .ci/run long ${{ matrix.part }}
