#!/usr/bin/env bash
# Stops payswitch, and removes what install.sh installed. Data, backups, keys and the user remain.
set -euo pipefail
own=/usr/lib/payswitch
[[ $# = 0 && $(id -u) = 0 ]] || { echo "uninstall.sh: run this as root, without arguments" >&2; exit 1; }
if dpkg-query --search /usr/bin/payswitch &>/dev/null; then
  echo "uninstall.sh: the Debian package now owns these files: remove that first" >&2
  exit 1
fi

# An interrupted run may have removed the units already.
[ ! -e /usr/bin/payswitch ] || $own/prerm remove
grep -v "^$own/" $own/files | xargs -d '\n' rm -f
for dir in /usr/share/{doc/,}payswitch /usr/lib/systemd/system/payswitch-*.d; do
  [ ! -d "$dir" ] || find "$dir" -type d -empty -delete
done
$own/postrm purge
rm -r $own
echo "Removed payswitch. /etc/payswitch, /var/lib/payswitch and /var/backups/payswitch remain."
