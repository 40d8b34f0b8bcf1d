#!/usr/bin/env bash
# Packs the programs of build.sh, unless they need a newer glibc than GLIBC:
#   packaging/tarball/pack.sh PROGRAMS [OUTPUT [GLIBC]]      default: target/tarball 2.28
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
source packaging/stage.sh
programs=$(realpath "${1:?name the directory of the programs}") output=${2:-target/tarball} glibc=${3:-2.28}
for program in payswitch loadgen; do packaging/tarball/check-symbols.sh "$glibc" "$programs/$program"; done
version=$("$programs/payswitch" --version | cut -d' ' -f2)
name=payswitch-$version-$(uname -m)-glibc$glibc
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/$name

stage_site "$programs" "$root"
packaging/licences.py "$root/usr/share/doc/payswitch/licences"
# Only Debian's zsh searches vendor-completions.
mv "$root"/usr/share/zsh/{vendor-completions,site-functions}
install -Dm644 -t "$root/usr/lib/systemd/system/payswitch-backup.service.d" packaging/tarball/nice.conf
install -D -t "$root/usr/lib/payswitch" packaging/debian/{postinst,prerm,postrm} packaging/tarball/uninstall.sh
install -t "$root" packaging/tarball/install.sh "$programs/loadgen"
strip --strip-debug "$root/loadgen"
(cd "$root" && find usr -type f -exec sha256sum {} + | sort -k2 >SHA256SUMS)

tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -czf "$root.tar.gz" "$name"
install -Dm644 -t "$output" "$root.tar.gz"
echo "$output/$name.tar.gz"
