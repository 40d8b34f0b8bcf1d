#!/usr/bin/env bash
# Packs what `cargo build --release` has built. Needs cargo and Python 3.15 for the licences, and
# npm for the manual:
#   packaging/deb.sh [PROGRAMS [OUTPUT]]      default: target/release target/deb
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
source packaging/stage.sh
programs=$(realpath "${1:-target/release}") output=${2:-target/deb}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$output"
version=$("$programs/payswitch" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
packaging/licences.py "$work/licences"

# The newest symbols of the C library that a program asks for.
libc() { grep -aoE 'GLIBC_2\.[0-9]+' "$1" | sort -uV | tail -1 | cut -d_ -f2; }

pack() { # NAME PROGRAM DEPENDS SUMMARY DESCRIPTION
  local root=$work/$1
  install -Dm644 -t "$root/usr/share/doc/$1" packaging/debian/copyright
  cp -r "$work/licences" "$root/usr/share/doc/$1"
  gzip -9nc CHANGELOG.md > "$root/usr/share/doc/$1/changelog.gz"
  mkdir -p "$root/DEBIAN"
  cat > "$root/DEBIAN/control" <<CONTROL
Package: $1
Version: $version
Architecture: $architecture
Maintainer: payswitch maintainers <maintainers@payswitch.invalid>
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: libc6 (>= $(libc "$root/usr/bin/$2")), libgcc-s1$3
Section: net
Priority: optional
Description: $4
 $5
CONTROL
  (cd "$root" && find usr -type f -exec md5sum {} + > DEBIAN/md5sums)
  dpkg-deb --root-owner-group -Zxz -z1 --build "$root" "$output" > /dev/null
}

stage_site "$programs" "$work/payswitch"
install -D -t "$work/payswitch/DEBIAN" packaging/debian/{postinst,prerm,postrm}
pack payswitch payswitch ", ca-certificates, tzdata, systemd-standalone-sysusers | systemd-sysusers" \
  "payment switch between gateways and payment providers" \
  "Writes each payment to a log before it charges, on one site or on several."

stage_program "$programs/loadgen" "$work/payswitch-tools"
pack payswitch-tools loadgen "" "load generator, drills and audit for payswitch" \
  "Simulates gateways and providers, injects faults, and audits every payment."
ls "$output"/*_"${version}"_*.deb
