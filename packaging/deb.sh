#!/usr/bin/env bash
# Packs what `cargo build --release` has built. Needs cargo and Python 3.11 for the licences:
#   packaging/deb.sh [PROGRAMS [OUTPUT]]      default: target/release target/deb
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
programs=$(realpath "${1:-target/release}") output=${2:-target/deb}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$output"
version=$("$programs/payswitch" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
packaging/licences.py "$work/licences"

# A program, stripped, with its manual pages and completions.
program() {
  install -D "$programs/$1" "$2/usr/bin/$1"
  strip --strip-debug "$2/usr/bin/$1" # What panics name stays.
  "$programs/$1" pages "$2"
  gzip -9n "$2"/usr/share/man/man1/*
}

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

root=$work/payswitch
program payswitch "$root"
install -t "$root/usr/bin" packaging/payswitch-ship
files=packaging/debian
install -Dm644 -t "$root/usr/lib/systemd/system" $files/*.{service,timer}
install -Dm644 $files/payswitch.sysusers "$root/usr/lib/sysusers.d/payswitch.conf"
install -Dm644 -t "$root/usr/share/payswitch" $files/prometheus.yml packaging/{alerts.yml,dashboard.json,nginx-cells.conf} docs/{admin-,}openapi.json
packaging/manual.sh "$root/usr/share/doc/payswitch"
install -D -t "$root/DEBIAN" $files/{postinst,prerm,postrm}
pack payswitch payswitch ", ca-certificates, tzdata, systemd-standalone-sysusers | systemd-sysusers" \
  "payment switch between gateways and payment providers" \
  "Writes each payment to a log before it charges, on one site or on several."

program loadgen "$work/payswitch-tools"
pack payswitch-tools loadgen "" "load generator, drills and audit for payswitch" \
  "Simulates gateways and providers, injects faults, and audits every payment."
ls "$output"/*_"${version}"_*.deb
