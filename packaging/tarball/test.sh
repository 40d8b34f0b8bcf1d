#!/usr/bin/env bash
# Installs, upgrades and removes a tarball in a temporary overlay of this machine's root. Then
# installs and purges the Debian packages of the same programs:
#   packaging/tarball/test.sh TARBALL [DEB...]
# Needs root and systemd's programs. No service runs: calls of systemctl are only recorded.
# shellcheck disable=SC2016 # The inner shell expands what is in single quotes.
set -euo pipefail
if [ $$ != 1 ]; then
  work=$(mktemp -d)
  trap 'rmdir "$work"' EXIT
  unshare --mount --net --pid --kill-child "$0" "${1:?name a tarball}" "$work" "${@:2}"
  exit
fi
work=$2 root=$2/root
mount -t tmpfs none "$work"
mkdir "$work"/{root,upper,work}
mount -t overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" none "$root"
mount -t proc none "$root/proc"
for dir in dev run; do mount -t tmpfs none "$root/$dir"; done
touch "$root/dev/null"
mount --bind /dev/null "$root/dev/null"
ln -s /proc/self/fd "$root/dev/fd"
mkdir -p "$root"/run/{bin,tarball,systemd/system}
printf '#!/bin/sh\necho "$*" >>/run/calls\n' >"$root/run/bin/systemctl"
chmod +x "$root/run/bin/systemctl"
# As on a hardened system.
umask 077
tar -C "$root/run/tarball" --strip-components=1 --no-same-permissions -xf "$1"

check() { # NAME COMMANDS
  echo "== $1"
  env -i PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin chroot "$root" bash -euxo pipefail -c \
    "fails() { ! \"\$@\"; }; cd /run/tarball; $2" &>"$work/log" || { tail -n 30 "$work/log"; exit 1; }
}

check "a damaged tarball installs nothing" '
  echo >>usr/bin/payswitch-ship; fails ./install.sh; truncate -s -1 usr/bin/payswitch-ship
  [ ! -e /usr/bin/payswitch ]'
check "installation" '
  rm -rf /var/backups; ./install.sh | grep "payswitch init"
  (cd /; sha256sum --check --quiet /run/tarball/SHA256SUMS)
  [ "$(stat -c %U:%G:%a /etc/payswitch)" = root:payswitch:750 ]
  chroot --userspec payswitch / sh -ec "payswitch --version; test -r /usr/share/payswitch/alerts.yml
    touch /var/lib/payswitch/data /var/backups/payswitch/data"
  systemd-analyze verify --man=no /usr/lib/systemd/system/payswitch*.{service,timer} 2>&1 | fails grep payswitch'
check "the notices cover crates, C libraries and JavaScript" '
  for text in "Tokio Contributors" "Jason Evans" BoringSSL Zstandard "Leon Sorokin"; do
    grep -q "$text" /usr/share/doc/payswitch/licences/third-party.txt
  done'
check "a user can read the manual, as Markdown and as HTML" '
  chroot --userspec payswitch / sh -ec "cd /usr/share/doc/payswitch
    cat RUNBOOK.md html/index.html html/searchindex.js html/mermaid.js licences/manual.txt >/dev/null"'
check "a full disk leaves the installed version intact" '
  before=$(stat -c %i /usr/bin/payswitch); mount -t tmpfs -o size=4k none /usr/share/payswitch
  fails ./install.sh; umount /usr/share/payswitch
  [[ $(stat -c %i /usr/bin/payswitch) = "$before" && ! -e /usr/bin/payswitch.new ]]'
check "an upgrade replaces a running program, removes old files and restarts no site" '
  touch /etc/payswitch/site.toml /usr/share/payswitch/old
  echo /usr/share/payswitch/old >>/usr/lib/payswitch/files
  mkfifo /run/config; payswitch check --config /run/config & exec 3>/run/config
  ./install.sh | grep "systemctl restart payswitch"
  [[ $(readlink /proc/$!/exe) = *"(deleted)" && ! -e /usr/share/payswitch/old ]]
  fails grep -vE "^(daemon-reload|try-restart payswitch-backup-follow.service)$" /run/calls'
check "removal leaves a Debian package alone" '
  ln -s /bin/true /run/bin/dpkg-query; fails /usr/lib/payswitch/uninstall.sh; rm /run/bin/dpkg-query
  [ -e /usr/bin/payswitch ]'
check "removal stops the site, and keeps data and keys" '
  /usr/lib/payswitch/uninstall.sh; grep "^stop .* payswitch.service" /run/calls
  ls /etc/payswitch/site.toml /var/{lib,backups}/payswitch/data'
find "$work/upper/usr" -path '*/usr/*payswitch*' | diff /dev/null -
if [ $# -gt 2 ]; then
  cp "${@:3}" "$root/run"
  check "the Debian packages have the same programs, and the tarball does not replace them" '
    dpkg --install /run/*.deb; cmp {,/}usr/bin/payswitch; cmp loadgen /usr/bin/loadgen
    fails ./install.sh'
  check "their purge keeps data and keys" '
    dpkg --purge payswitch payswitch-tools; [ ! -e /usr/bin/payswitch ]
    ls /etc/payswitch/site.toml /var/{lib,backups}/payswitch/data'
fi
echo "== passed"
