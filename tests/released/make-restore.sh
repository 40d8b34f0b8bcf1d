#!/usr/bin/env bash
# As make-shops.sh, for a released version that has off-site backups and restore windows:
#   tests/released/make-restore.sh DIRECTORY-WITH-ITS-BINARIES tests/released/level-N.tar.gz
# A deployment with a namespace, enforced staff, and two merchants that have links, stores and
# external refunds. It has three states:
#   site-1.toml    the site; `early` is in checkpoints and the history, and `late` only in the log
#   offsite/       its uploads; `early` is in the full backup, `late` in tails, and `lost-*` in neither
#   restored.toml  a site restored from them: resumed, with one channel's list, and not finished
# saved/ holds secrets and that version's responses. Needs jq, and free ports from 21500 on.
set -euo pipefail
bin=$(realpath "$1") out=$(realpath -m "$2")
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
umask 077
export PAYSWITCH_CONFIG=site-1.toml
checkout=http://127.0.0.1:21505 wallet=127.0.0.1:21541 expire=$(($(date +%s) + 7000))000
"$bin/payswitch" init --dir . --merchants 1 --port-base 21500
"$bin/loadgen" channel --config wechatpay.toml --init wechatpay --listen $wallet
sed -i -e 's/^\[log\]/&\nnamespace = true\nsegment_mib = 1\nbatch_max_kib = 64\nreserve_mib = 1/' \
  -e 's/^\[worker\]/&\nblock_max_bytes = 32768\nqueue_delay_max_ms = 10000/' \
  -e 's/^\[history\]/&\nrecent_mib = 0/' -e 's|certs/admin\.|certs/viewer.|' site-1.toml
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
listen = "127.0.0.1:21540"
public = "http://127.0.0.1:21540/notice"

[checkout]
listen = "${checkout#http://}"
url = "$checkout"
link_key = "link.key"
wechat_api = "https://$wallet"
EOF
openssl rand -hex 32 > link.key
account=$(awk -F'"' '/^mchid/ { print $2; exit }' channels/wechat.toml)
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
status() { curl -s 127.0.0.1:21502/status | jq -e "$1"; }
holds() { status "$1" > /dev/null; }
serve() {
  "$bin/payswitch" serve & switch=$!
  eventually holds '[.channels[].up, .shards[].leader == 1] | all'
}
# A clean stop writes the books' files.
stop() {
  eventually holds ".books.as_of > $(date +%s%3N)"
  kill $switch; wait $switch
}
as() { "$bin/payswitch" admin --cert "certs/$1.pem" --key "certs/$1.key" "${@:2}"; }
both() { as alice "$@" && as bob "$@"; }
api() { curl -sS -X "$1" "127.0.0.1:21506/v1/$2" -H "Authorization: Bearer $(cat "saved/$shop/token")" ${3:+-d "$3"}; }
has_state() { [ "$(api "${@:2}" | jq -r .state)" = "$1" ]; }
reach() { eventually has_state "$@"; }
terms='"amount":1000,"currency":"CNY","tags":{"store":"望京店"},"time_expire":'$expire
pay() { reach PAID PUT "payments/$shop/$1" "{$terms"',"method":"QR_CODE","scene":"WEB"}'; }
refund() { reach SUCCESS PUT "payments/$shop/$1/refunds/$2" '{"amount":100,"currency":"CNY"}'; }
link() { api PUT "links/$shop/$1" "{$terms"',"subject":"Latte"}' | jq -er .url > "saved/$shop/$1"; }
save() { for path in "${@:2}"; do echo "$path $(api GET "$path")"; done >> "saved/$shop/$1"; }

open_shop() {
  shop=$1
  mkdir "saved/$shop"
  as alice merchant create "$shop" --name 朝阳咖啡 --account "wechatpay=$account" |
    grep -o 'psk_.*' > "saved/$shop/token"
  as alice merchant store create "$shop" 望京店 | tail -1 > "saved/$shop/reset-store"
  as alice merchant store reset "$shop" 望京店 | tail -1 > "saved/$shop/store"
  for name in open paid closed; do link $name-link; done
  curl -fsS "$(cat "saved/$shop/paid-link")/pay" -H "Origin: $checkout" -d '{"wallet":"wechatpay"}'
  reach PAID GET "links/$shop/paid-link"
  reach CANCELLED POST "links/$shop/closed-link/close"
  pay order
  refund order own
  both returned "$shop" order --total 300 --note portal
  both returned "$shop" order --total 200 --note dispute --origin chargeback
  external=payments/$shop/order/refunds/external-$(api GET "payments/$shop/order" | jq -r .transaction_id)
  save responses "$external"-{2,3} "payments/$shop/order"{,/refunds/own} "links/$shop/paid-link" "stores/$shop"
}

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

"$bin/loadgen" channel --config channel.toml &
"$bin/loadgen" channel --config wechatpay.toml --time-lapse 600 --payers 100ms --bill-early &
serve

(cd certs && for name in alice bob carol; do "$bin/payswitch" certificate --ca . $name.admin.payswitch; done)
for person in alice=operator bob=operator carol=finance viewer=viewer; do
  both staff set "${person%=*}" --role "${person#*=}"
done
as alice staff disable admin
both staff enforce alice bob
as alice --json staff list > saved/staff.json
status .namespace > saved/namespace.json
open_shop early
checkpoint_all

"$bin/payswitch" backup backups --ship ./ship
"$bin/payswitch" backup backups --ship ./ship --follow & follower=$!
open_shop late
touch saved/time
eventually test data/site-1/last-tail -nt saved/time
kill $follower; wait $follower || true
for order in lost-{adopted,listed}; do pay $order; done
refund lost-listed lost
stop

cluster() { awk -F'"' '/^cluster/ { print $2 }' "$1"; }
"$bin/payswitch" restore offsite --like site-1.toml --dir new --data-dir data/restored \
  <<< "lose acknowledged payments of $(cluster site-1.toml)"
# The new configuration has absolute paths.
sed -e "s/$(cluster site-1.toml)/$(cluster new/site.toml)/" -e 's|data/site-1|data/restored|' site-1.toml > restored.toml
export PAYSWITCH_CONFIG=restored.toml
serve
as alice restore resume
reach PAID GET payments/late/lost-adopted
# It is rejected while a request of the lost site could still reach a provider.
eventually link new-link
save restored-responses payments/late/lost-adopted links/late/new-link
eventually holds ".books.as_of > $(date +%s%3N)"
"$bin/payswitch" reconcile --service wechatpay --account "$account" --day "$(TZ=UTC-8 date +%F)" --lost saved/lost.csv || [ $? = 1 ]
as alice restore import 2 saved/lost.csv
checkpoint_all
status .restore > saved/restore.json
stop

date +%s > saved/time
for site in site-1 restored; do "$bin/payswitch" log verify data/$site/worker-0; done
rm -rf backups/cache new
tar czSf "$out" --sort=name --owner=0 --group=0 -- *
ls -l "$out"
