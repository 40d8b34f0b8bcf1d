# shellcheck shell=bash
# Shared by the scripts from level 9 on. They set `hundred`, the first three digits of their ports.
set -euo pipefail
bin=$(realpath "$1") out=$(realpath -m "$2") here=$(realpath "$(dirname "$0")")
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
umask 077
export PAYSWITCH_CONFIG=site-1.toml
checkout=http://127.0.0.1:${hundred}05 wallet=127.0.0.1:${hundred}41 expire=$(($(date +%s) + 7000))000

init() {
  "$bin/payswitch" init --dir . --merchants 1 --port-base ${hundred}00 "$@"
  sed -i -e 's/^\[log\]/&\nnamespace = true\nsegment_mib = 1\nbatch_max_kib = 64\nreserve_mib = 1/' \
    -e 's/^\[worker\]/&\nblock_max_bytes = 32768\nqueue_delay_max_ms = 10000/' \
    -e 's/^\[history\]/&\nrecent_mib = 0/' site-?.toml
}

add_wallet_and_checkout() {
  "$bin/loadgen" channel --config wechatpay.toml --init wechatpay --listen $wallet
  cat >> site-1.toml <<EOF

[[channels]]
number = 2
name = "wechat"
kind = "wechatpay"
product = "order"
keys = "channels/wechat.toml"
access = ["https://$wallet"]
ca = "channels/wechat-ca.pem"
query_plan_ms = [300]
refund_plan_ms = [300]

[[routes]]
methods = ["QR_CODE"]
channels = [2]

[notices]
listen = "127.0.0.1:${hundred}40"
public = "http://127.0.0.1:${hundred}40/notice"

[checkout]
listen = "${checkout#http://}"
url = "$checkout"
link_key = "link.key"
wechat_api = "https://$wallet"
EOF
  openssl rand -hex 32 > link.key
  account=$(awk -F'"' '/^mchid/ { print $2; exit }' channels/wechat.toml)
}

# Sets `cards` to the keys that every card channel has.
init_acquirer() {
  cards=$("$bin/loadgen" channel --config iso8583.toml --init iso8583 --listen 127.0.0.1:${hundred}50 |
    sed -n -e '/^terminals\|^trace_range\|_ms = [0-9]/d' -e '/^kind/,/^vault/p')
  # A card message that times out on a slow machine would be reversed.
  cards+=$'\nreply_timeout_ms = 20000\nmax_msg_life_ms = 40000'
}

set_clock() { LD_PRELOAD='' perl -e 'print pack "q x64", (shift() - time) * 10**9' "$1" 1<> .plan; }
start_at_noon() {
  day=$(date -d '3 days ago' +%F)
  noon=$(date -d "$day 12:00 +0800" +%s)
  terms=${terms/$expire/$((noon + 2 * 86400))000}
  set_clock "$noon"
  cc -shared -fPIC -o .faults.so "$here/../../loadgen/cluster/shim/faults.c" -ldl
  export LD_PRELOAD=$dir/.faults.so PAYSWITCH_FAULT_PLAN=$dir/.plan PAYSWITCH_FAULT_DIR=$dir/none
}

# Stores what a download from the encrypted remote would give.
printf '#!/bin/sh\nexec xargs cp --parents -t ../offsite\n' > ship
chmod +x ship
mkdir offsite saved

eventually() {
  for _ in {1..600}; do
    "$@" && return
    sleep 0.2
  done
  echo "timed out: $*" >&2
  exit 1
}
status() { curl -s 127.0.0.1:${hundred}02/status | jq -e "$1"; }
holds() { status "$1" > /dev/null; }
# The channels whose providers are running.
reachable='.channels[]'
serve() {
  "$bin/payswitch" serve & switch=$!
  eventually holds "[$reachable.up, .shards[].leader == 1] | all"
}
# A clean stop writes the books' files.
stop() {
  eventually holds ".books.as_of > $(date +%s%3N)"
  kill $switch; wait $switch
}
as() { "$bin/payswitch" admin --cert "certs/$1.pem" --key "certs/$1.key" "${@:2}"; }
both() { as alice "$@" && as bob "$@"; }
api() { curl -sS -X "$1" "127.0.0.1:${hundred}06/v1/$2" -H "Authorization: Bearer $(cat "saved/$shop/token")" ${3:+-d "$3"}; }
has_state() { [ "$(api "${@:2}" | jq -r .state)" = "$1" ]; }
reach() { eventually has_state "$@"; }
terms='"amount":1000,"currency":"CNY","tags":{"store":"望京店"},"time_expire":'$expire
pay() { reach PAID PUT "payments/$shop/$1" "{$terms"',"method":"QR_CODE","scene":"WEB"}'; }
refund() { reach SUCCESS PUT "payments/$shop/$1/refunds/$2" '{"amount":100,"currency":"CNY"}'; }
link() { api PUT "links/$shop/$1" "{$terms"',"subject":"Latte"}' | jq -er .url > "saved/$shop/$1"; }
save() { for path in "${@:2}"; do echo "$path $(api GET "$path")"; done >> "saved/$shop/$1"; }

# Quiet shards get a checkpoint once the log has grown enough.
checkpoint_all() {
  stop
  sed -i 's/^keep_mib = 1024/keep_mib = 1   /' "$PAYSWITCH_CONFIG"
  serve
  applied=$(status '[.shards[].applied]')
  for ((id = 1; ; id++)); do
    holds "[$applied, [.shards[].checkpoint]] | transpose | all(.[0] <= .[1])" && break
    for n in {1..20}; do as alice merchant rename M000001 "filler $id $n" > /dev/null; done
  done
  stop
  sed -i 's/^keep_mib = 1   /keep_mib = 1024/' "$PAYSWITCH_CONFIG"
  serve
}
