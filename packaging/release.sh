#!/usr/bin/env bash
# Builds and tests the files of a release, into target/dist:
#   packaging/release.sh [--no-boot] [PROGRAMS]
# PROGRAMS   a directory with payswitch and loadgen, to use instead of the profile-guided build
# --no-boot  leaves out test-systemd.sh, which downloads Debian and boots it four times
# The tests need root, which they get with sudo. MIRROR is passed to test-systemd.sh.
set -euo pipefail
umask 022

fail() { echo "release.sh: $*" >&2; exit 1; }
need() { for tool; do PATH=$PATH:/usr/sbin command -v "$tool" >/dev/null || fail "$tool is missing"; done; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo env MIRROR="${MIRROR:-}" "$@"; fi; }
version_of() { "$programs/$1" --version | cut -d' ' -f2-; }

boot=yes
[ "${1:-}" != --no-boot ] || { boot=''; shift; }
[[ $# -le 1 && ${1:-} != -* ]] || { echo "usage: $0 [--no-boot] [PROGRAMS]" >&2; exit 2; }
programs=${1:+$(realpath -e "$1")}
cd "$(dirname "$0")/.."

need cargo dpkg-deb npm python3 readelf systemd-analyze
[ -z "$boot" ] || need debootstrap ip systemd-nspawn
as_root unshare --mount --pid --fork true || fail "the tests need permission to mount"

# target/dist appears only when everything has passed.
output=target/dist.untested
rm -rf target/dist $output
mkdir -p $output

if [ -z "$programs" ]; then
  commit=$(git rev-parse --short=12 HEAD)
  [ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes"
  need micromamba
  rm -rf target/tarball
  packaging/tarball/build.sh --pgo
  mv target/tarball/*.tar.gz $output
  programs=target/portable/pgo/release
  [[ $(version_of payswitch) = *" ($commit)" ]] || fail "payswitch --version does not name $commit"
else
  glibc=$(readelf --version-info "$programs"/{payswitch,loadgen} | grep -oE 'GLIBC_2\.[0-9]+' | sort -V | tail -1)
  packaging/tarball/pack.sh "$programs" $output "${glibc#GLIBC_}"
fi
version=$(version_of payswitch)
[ "$(version_of loadgen)" = "$version" ] || fail "loadgen is not of version $version"
packaging/deb.sh "$programs" $output

as_root packaging/tarball/test.sh $output/*.tar.gz $output/*.deb
[ -z "$boot" ] || as_root packaging/test-systemd.sh $output

# For debugging, and for the next release's upgrade tests.
tar -C "$programs" --owner=0 --group=0 -czhf "$output/unstripped-${version%% *}-$(uname -m).tar.gz" payswitch loadgen
(cd $output && sha256sum -- *.deb *.tar.gz >SHA256SUMS)
mv $output target/dist
echo "target/dist has payswitch $version:"
cat target/dist/SHA256SUMS
[ -n "$boot" ] || echo "No site was started from these packages, because of --no-boot."
