#!/usr/bin/env bash
# Builds both programs for glibc 2.28 and this machine's architecture, and packs the tarball:
#   packaging/tarball/build.sh          programs in target/portable/release
#   packaging/tarball/build.sh --pgo    profile-guided, in target/portable/pgo/release
set -euo pipefail
cd "$(dirname "$0")/../.."
[[ $* =~ ^(--pgo)?$ ]] || { echo "usage: $0 [--pgo]" >&2; exit 2; }
# First, so that a missing tool is reported before the long build.
packaging/manual/build.sh >/dev/null
source packaging/tarball/toolchain.sh
export CARGO_TARGET_DIR=$PWD/target/portable
programs=$CARGO_TARGET_DIR/release

if [ "$*" = --pgo ]; then
  cargo build --locked --release --bin loadgen
  packaging/pgo/build.sh "$programs/loadgen"
  programs=$CARGO_TARGET_DIR/pgo/release
else
  cargo build --locked --release --bin payswitch --bin loadgen
fi
for program in payswitch loadgen; do run_with_old_glibc "$programs/$program" --version; done
packaging/tarball/pack.sh "$programs"
