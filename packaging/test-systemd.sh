#!/usr/bin/env bash
# Tries the packages as an operator would, on four bare Debians that systemd boots in a network
# of their own: 1 to 3 are sites, and 4 plays the gateway and the payment service.
#   packaging/test-systemd.sh [PACKAGES]      default: target/deb, from packaging/deb.sh
# Needs root, debootstrap, systemd-container and iproute2. MIRROR replaces apt's Debian mirror.
# shellcheck disable=SC2016 # The machines' shells expand what stands in single quotes.
set -euo pipefail
debs=$(realpath "${1:-$(dirname "$0")/../target/deb}")
cd "$(dirname "$0")/.."
umask 022

# Runs again as process 1 of namespaces, with which all processes, mounts and links end.
if [ $$ != 1 ]; then
  work=$(mktemp -d)
  cgroups=$(findmnt -fnt cgroup2 -o TARGET)
  cgroup=$(sed -n 's/^0:://p' /proc/self/cgroup)/payswitch-test-$$
  mkdir "$cgroups$cgroup"
  trap 'pkill -KILL -P $! || :; wait; rm -rf "$work"; find "$cgroups$cgroup" -type d -delete' EXIT
  export work cgroups cgroup
  unshare --pid --kill-child --mount-proc packaging/test-systemd.sh "$debs" &
  wait $!
  exit
fi
exec 3>&1 &> "$work/log"
trap '[ $? = 0 ] || { tail -n 40 "$work/log"; echo FAILED; } >&3' EXIT

step() { echo "== $*" >&3; }
clean() { env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "$@"; }
on() { # MACHINE COMMANDS
  clean nsenter -at "$(pgrep -xP "${machines[$1]}" systemd)" bash -exo pipefail -c "cd /root; $2"
}
soon() {
  for _ in {1..40}; do on "$@" && return; sleep 1; done
  on "$1" 'journalctl -n 25 -u "payswitch*"; false'
}
ready() { soon "$1" '[ "$(systemctl show -P StatusText payswitch)" = ready ]'; }
restarts() { soon "$1" "[ \$(systemctl show -P NRestarts payswitch) -ge $2 ]"; }
layer() {
  mkdir "$work/$1"{,.own,.work}
  mount -t overlay -o "lowerdir=$work/base,upperdir=$work/$1.own,workdir=$work/$1.work" none "$work/$1"
}

step "a bare Debian"
: "${MIRROR:=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)}"
debootstrap --variant=minbase bookworm "$work/base" "${MIRROR:?apt knows no Debian mirror}"

step "four machines boot, and the packages install without a network"
clean chroot "$work/base" sh -c 'apt-get update && apt-get install -y --no-install-recommends systemd curl ca-certificates'
: > "$work/base/etc/machine-id"
cp "$debs"/*.deb "$work/base/root"
# The same package under a later version.
dpkg-deb -R "$debs"/payswitch_*.deb "$work/next"
sed -i '/^Version:/s/$/+next/' "$work/next/DEBIAN/control"
dpkg-deb -Znone -b "$work/next" "$work/base/root/next.deb"
mount -t tmpfs none /run
mount --bind "$cgroups" /sys/fs/cgroup
ip netns add hub
ip -n hub link add hub up type bridge
for n in 1 2 3 4; do echo "10.0.0.$n host-$n"; done >> "$work/base/etc/hosts"
for n in 1 2 3 4; do
  layer $n
  ip netns add host-$n
  ip -n hub link add to-$n up master hub type veth peer eth0 netns host-$n
  ip -n host-$n address add 10.0.0.$n/24 dev eth0
  ip -n host-$n link set eth0 up
  ip -n host-$n link set lo up
  mkdir "/sys/fs/cgroup$cgroup/$n"
  (
    echo 0 > "/sys/fs/cgroup$cgroup/$n/cgroup.procs"
    exec systemd-nspawn -qbD "$work/$n" -M host-$n --register=no --keep-unit --link-journal=no \
      --console=passive --network-namespace-path=/run/netns/host-$n
  ) &
  machines[n]=$!
  soon $n 'systemctl is-active multi-user.target'
  on $n 'apt-get install -y ./payswitch_*.deb'
done
on 4 'apt-get install -y ./payswitch-tools_*.deb'

step "the manual's first payment and its refund, as a user without rights"
awk '/^## /{ours = /site of your own/} /^```/{code = !code; next} ours && code' docs/start.md |
  sed 's|target/debug/||' > "$work/4/opt/readme"
on 4 'systemd-run -u readme --uid nobody -p Type=oneshot -p StandardOutput=file:/root/said bash -e /opt/readme
  cat said; grep \"state\":\"PAID\" said; grep \"state\":\"SUCCESS\" said'

step "init --production asks, and three sites come up by systemctl"
printf '%s\n' host-1,host-2,host-3 native-1=host-4:7490 gw-1,http alice,bob |
  on 1 'payswitch init --production --dir /etc/payswitch --site 1'
on 1 'sed -Ei "s/^(idempotent_pay|queryable|reversible|fence_on_cancel) = false/\1 = true/" /etc/payswitch/site.toml'
for n in 2 3; do
  on 1 "payswitch init --production --site $n --like /etc/payswitch --ca staff/ca --dir site-$n"
  on 1 "tar -C site-$n -c ." | on $n 'tar -C /etc/payswitch -xp'
done
# Machine 4 takes a test deployment's files, with our addresses and certificates.
on 4 'payswitch init --dir . --sites 3 --merchants 50
  sed -i s/127.0.0.1/10.0.0.4/ channel.toml
  for n in 1 2 3; do
    sed -i "/^id = $n/,/^address/s/127[0-9.:]*/10.0.0.$n:7400/" gateway.toml http.toml
  done'
on 1 'mkdir issued; cd issued; cp /etc/payswitch/certs/ca.pem .
  for name in {gw-1,http}.gateway native-1.channel; do
    payswitch certificate $name.payswitch --ca ../staff/ca
  done'
cp "$work"/1/root/issued/* "$work/4/root/certs"
cp "$work/4/root/merchants.toml" "$work/1/root"
on 4 'systemd-run -u channel loadgen channel --config /root/channel.toml'
for n in 1 2 3; do on $n 'payswitch check; timeout 60 systemctl enable --now payswitch'; done
for n in 1 2 3; do ready $n; done
for n in 1 2 3; do on $n '[ ! -s /etc/payswitch/first-start ]'; done
on 1 'payswitch admin --config staff/alice/admin.toml merchant put merchants.toml'

step "only the first site runs the timers"
soon 1 '[ ! -e /etc/payswitch/enable-timers ]'
for timer in payswitch-{backup,reconcile}.timer; do
  on 1 "systemctl is-enabled $timer; systemctl is-active $timer"
  for n in 2 3; do on $n "[ \$(systemctl is-active $timer) = inactive ]"; done
done
# Later steps run their services at known times.
on 1 'systemctl disable --now payswitch-{backup,reconcile}.timer'

step "the HTTP front comes up, and both units reload"
on 4 'cp -r http.toml certs /etc/payswitch; chown -R payswitch /etc/payswitch/*
  systemctl enable --now payswitch-http'
soon 4 'curl -fsS -m 2 127.0.0.1:7406/ready'
on 4 'systemctl reload payswitch-http'
soon 4 'journalctl -u payswitch-http -g "reload: new"'
no_core='grep -E "core file size +0 +0 " /proc/$(systemctl show -P MainPID "$unit")/limits'
on 1 "unit=payswitch; $no_core"
on 4 "unit=payswitch-http; $no_core"
on 1 'systemctl reload payswitch'
soon 1 'journalctl -u payswitch -g "reload: new"'

on 4 'loadgen run --config gateway.toml --rate 200 --duration 90 --warmup 0 --acks acks --goal errors=0%' > "$work/load" &
load=$!
sleep 5
step "under load: a site returns after kill -9"
on 2 'systemctl kill -s KILL payswitch'
restarts 2 1
ready 2

step "under load: the watchdog replaces a site that stands still"
on 3 'systemctl kill -s STOP payswitch'
restarts 3 1
on 3 'journalctl -u payswitch -g "Watchdog timeout"'
ready 3

step "under load: an upgrade restarts nothing, and the operator one site after the other"
for n in 1 2 3; do
  on $n 'runs() { readlink /proc/$(systemctl show -P MainPID payswitch)/exe; }
    apt-get install -y ./next.deb; [ "$(runs)" = "/usr/bin/payswitch (deleted)" ]
    payswitch check; timeout 15 systemctl restart payswitch; [ "$(runs)" = /usr/bin/payswitch ]'
  ready $n
done
kill -0 $load # It has not ended before the last restart.
wait $load || { cat "$work/load"; false; }
grep -E '^(sent|latency|planned|goal)' "$work/load" >&3

step "the timer's service reads the books as a viewer, and a missing bill does not fail it"
on 1 '[ $(systemctl is-enabled payswitch-reconcile.timer) = disabled ]
  systemctl enable --now payswitch-reconcile.timer'
# UnionPay's fixed widths, with a payment that is not the switch's.
on 1 'printf "%35s%s120000%21s%012d%34s%-32s%71s01%76s%-15s\n" "" "$(date -d -9days +%m%d)" "" 1 "" till "" "" 777 > bill
  payswitch reconcile --service unionpay --account 777 --day "$(date -d -9days +%F)" --bill bill
  systemctl start payswitch-reconcile; grep expected_from /var/lib/payswitch/bills/results/*'

step "the backup service works in its sandbox, also after a backup by root"
on 1 'payswitch backup /var/backups/payswitch; systemctl start payswitch-backup
  payswitch backup verify /var/backups/payswitch --manifest 2'

step "a site waits out a port that is taken, but not a wrong configuration"
on 3 'systemctl stop payswitch; systemd-run -u taken --socket-property ListenStream=127.0.0.1:7402 sleep 99
  systemctl start --no-block payswitch'
restarts 3 8
on 3 'systemctl stop taken.socket'
ready 3
on 3 'echo wrong >> /etc/payswitch/site.toml; systemctl restart payswitch || sleep 3
  systemctl is-failed payswitch; sed -i /^wrong/d /etc/payswitch/site.toml; systemctl start payswitch'
ready 3

step "removal stops the sites, and a purge leaves data and keys but no unit"
for n in 1 2 3; do
  on $n 'pid=$(systemctl show -P MainPID payswitch); [ -e /proc/$pid ]
    apt-get remove -y payswitch; [ ! -e /proc/$pid ]; dpkg --purge payswitch
    [ -z "$(find /etc/systemd -name "payswitch*")" ]
    [ $(systemctl show -P LoadState payswitch) = not-found ]'
  cp -a "$work/$n/var/lib/payswitch" "$work/4/root/data/site-$n"
done

step "installed again, the sites know every payment"
for n in 1 2 3; do
  on $n 'apt-get install -y ./next.deb | grep "enable --now"; timeout 60 systemctl enable --now payswitch'
done
for n in 1 2 3; do ready $n; done
on 4 'loadgen audit . --requery --config gateway.toml' >&3
step passed
