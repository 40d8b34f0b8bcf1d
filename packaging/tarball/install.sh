#!/usr/bin/env bash
# Installs or upgrades payswitch, as its Debian package does. It starts and restarts no site.
# If it is interrupted, run it again.
set -euo pipefail
umask 022
cd "$(dirname "$0")"
installed=/usr/lib/payswitch/files

fail() { echo "install.sh: $*" >&2; exit 1; }
files() { cut -c67- SHA256SUMS | sed 's|^|/|'; }

[ $# = 0 ] || fail "takes no arguments. To remove payswitch, run /usr/lib/payswitch/uninstall.sh"
[ "$(id -u)" = 0 ] || fail "run this as root"
command -v systemd-sysusers >/dev/null || fail "systemd-sysusers is missing"
if dpkg-query --search /usr/bin/payswitch &>/dev/null; then
  fail "the Debian package is installed: upgrade that, or remove it first"
fi
sha256sum --check --strict --quiet SHA256SUMS || fail "files are damaged: unpack the tarball again"
version=$(usr/bin/payswitch --version) || fail "payswitch cannot run on this machine, or from this directory"
upgrade=
[ ! -e /usr/bin/payswitch ] || upgrade=yes

# All files are copied before any is replaced, so a full disk leaves the old version intact.
# Renaming also leaves a running site its program.
trap 'files | sed "s/$/.new/" | xargs -d "\n" rm -f' EXIT
files | while read -r file; do
  if [ -x ".$file" ]; then mode=755; else mode=644; fi
  install -DT -m $mode ".$file" "$file.new"
done
files >$installed.new
sync --file-system /usr/bin
files | while read -r file; do mv -fT "$file.new" "$file"; done
if [ -e $installed ]; then
  comm -23 <(sort $installed) <(sort $installed.new) | xargs -d '\n' rm -f
fi
mv $installed.new $installed
if selinuxenabled 2>/dev/null; then restorecon -f $installed; fi

echo "Installed $version."
/usr/lib/payswitch/postinst configure "$upgrade"
