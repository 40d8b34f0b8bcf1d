#!/usr/bin/env bash
# As make-restore.sh, for a released version that remembers forced removals. Run it in that
# version's source tree, whose Shouqianba bridge it uses:
#   tests/released/make-forced.sh DIRECTORY-WITH-ITS-BINARIES tests/released/level-N.tar.gz
# Three sites switch to site 1, which then loses the payments `lost-*` and forces a quorum.
#   data/site-1    resumed, not finished; lists, adoptions and a dismissal are in checkpoints
#   data/log-only  the same site, with those only in the log
#   data/site-2    a site that does not know of its removal
#   offsite/       two full backups that share an index, from before the loss
#   bridge/        see make-bridge.py
# Needs jq, and free ports from 22500 on.
hundred=225 here=$(realpath "$(dirname "$0")")
source "$here/common.sh"
PYTHONPATH=$here/../python/shouqianba python3 -B "$here/make-bridge.py" bridge
init --sites 3
sed -i 's/^\[replication\]/&\nround_trip_ms = 100/' site-?.toml
(cd certs && for name in alice bob; do "$bin/payswitch" certificate --ca . $name.admin.payswitch; done)
"$bin/loadgen" channel --config channel.toml &
sites=()
for n in 1 2 3; do "$bin/payswitch" serve --config site-$n.toml & sites+=($!); done
eventually as alice switch to 1 --single-voter
kill "${sites[@]}"; wait "${sites[@]}"

cat >> site-1.toml <<EOF

[http]
listen = "127.0.0.1:${hundred}06"
threads = 1
gateway_cert = "certs/http.pem"
gateway_key = "certs/http.key"
EOF
add_wallet_and_checkout
"$bin/loadgen" channel --config iso8583.toml --init iso8583 --listen 127.0.0.1:${hundred}50 |
  sed -e '1,/^add this/d' -e 's/^number = 2/number = 3/' -e 's/^channels = \[2\]/channels = [3]/' >> site-1.toml
"$bin/loadgen" channel --config iso8583.toml &
"$bin/loadgen" channel --config wechatpay.toml --time-lapse 600 --payers 100ms --bill-early &
serve
for shop in early late; do
  mkdir saved/$shop
  as alice merchant create $shop --name 朝阳咖啡 --account "wechatpay=$account" | grep -o 'psk_.*' > saved/$shop/token
  pay order
  refund order own
  save responses payments/$shop/order{,/refunds/own}
  [ $shop = late ] || checkpoint_all
  "$bin/payswitch" backup backups --ship ./ship
done
as alice account late iso8583 MERCHANT0000001/TERM0001/5411
stop

cp -a data/site-1 data/survivor
serve
for order in lost-{dismissed,unclaimed}; do pay $order; done
link lost-link
curl -fsS "$(cat saved/late/lost-link)/pay" -H "Origin: $checkout" -d '{"wallet":"wechatpay"}'
reach PAID GET links/late/lost-link
card=(PUT payments/late/lost-card "{$terms"',"method":"CARD","scene":"RECURRING","payer_token":"tok_1"}')
reach PAID "${card[@]}"
stop
rm -r data/site-{1,3}
mv data/survivor data/site-1

"$bin/payswitch" recover --force-quorum --hold \
  <<< "lose acknowledged payments of $(awk -F'"' '/^cluster/ { print $2 }' site-1.toml)"
serve
as alice restore resume
period=2020-01-01T00:00Z,2060-01-01T00:00Z
printf '%s\n' kind,id,amount,currency,mch,out_trade_no,from,to charge,rrn-1,1000,CNY,late,lost-card,, \
  "period,channel 3,,,,,$period" > saved/cards.csv
as alice restore import 3 saved/cards.csv
as alice restore finish 3
eventually holds ".books.as_of > $(date +%s%3N)"
# This list covers only one of the wallet's accounts.
"$bin/payswitch" reconcile --service wechatpay --account "$account" --day "$(TZ=UTC-8 date +%F)" --lost saved/lost.csv || [ $? = 1 ]
as alice restore import 2 saved/lost.csv
echo "$account" > saved/account
reach MANUAL "${card[@]}"
both decide late lost-card --moved --note portal
unclaimed() { as alice --json restore unclaimed | jq -er "$1"; }
eventually unclaimed '[.charges[].adopted] == [true, true, true]'
as alice restore dismiss 2 "$(unclaimed '.charges[] | select(.out_trade_no == "lost-dismissed").id')"
eventually unclaimed '.charges | length == 2'
unclaimed . > saved/unclaimed.json
status .restore > saved/restore.json
save adopted-responses payments/late/lost-{dismissed,unclaimed,card} links/late/lost-link
stop
cp -a data/site-1 data/log-only
serve
checkpoint_all
stop

date +%s > saved/time
for site in site-1 log-only; do "$bin/payswitch" log verify data/$site/worker-0; done
rm -rf backups/cache
tar czSf "$out" --sort=name --owner=0 --group=0 -- *
ls -l "$out"
