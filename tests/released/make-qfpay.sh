#!/usr/bin/env bash
# As make-agreements.sh, for a released version with QFPay, SM2 keys and long-lived links:
#   tests/released/make-qfpay.sh DIRECTORY-WITH-ITS-BINARIES tests/released/release-VERSION.tar.gz
# `early` has closed the unused order ID `overtaken`. `late` has a global account.
# M000001 has a stored webhook, which turns on the events for external refunds, and no payments.
#   channel 2  wechatpay order         `link`, which lasts 89 days
#   channel 3  wechatpay global-order  `yen`, in JPY
#   channel 4  alipay order            `sm2`, with stored SM2 keys
#   channel 5  qfpay code              `till` and its refund, with stored keys
#   channel 6  qfpay order             `open`, whose payer pays after an hour
# The archive has three states:
#   data/site-1    all of that is in checkpoints and the history
#   data/log-only  the same site, without checkpoints
#   offsite/       its backup
# Needs jq, perl, cc, and free ports from 41500 on.
hundred=415
# shellcheck source=tests/released/common.sh
source "$(dirname "$0")/common.sh"

start_at_noon
init --sites 1
(cd certs && "$bin/payswitch" certificate --ca . alice.admin.payswitch)
add_wallet_and_checkout
"$bin/loadgen" channel --config alipay.toml --init alipay --sm2 --listen 127.0.0.1:${hundred}42
"$bin/loadgen" channel --config qfpay.toml --init qfpay --listen 127.0.0.1:${hundred}43
global=$(awk -F'"' '/^mchid/ { id = $2 } /^global/ { print id; exit }' channels/wechat-global.toml)
app=$(awk -F'"' '/^app_id/ { print $2; exit }' alipay.toml)
app_code=$(awk -F'"' '/^app_code/ { print $2; exit }' qfpay.toml)
sed -i 's/^settlement_currency = "HKD"/settlement_currency = "JPY"/' wechatpay.toml
sed "1i oauth_api = \"https://$wallet\"" channels/wechat-global.toml > channels/wechat.toml
sed -i -e '/^\[\[accounts/,$d' -e "s|https://shop.example|$checkout|" channels/{alipay,qfpay}.toml
sed -i -e 's/^channels = \[2\]/scenes = ["WEB"]\nchannels = [2, 3]/' \
  -e 's/^\[http\]/&\nwebhook_networks = ["127.0.0.1"]/' site-1.toml
while read -r number kind product files port; do
  cat >> site-1.toml <<EOF

[[channels]]
number = $number
name = "$files-$product"
kind = "$kind"
product = "$product"
keys = "channels/$files.toml"
access = ["https://127.0.0.1:$hundred$port"]
ca = "channels/$files-ca.pem"
query_plan_ms = [500]
payer_plan_ms = [500]
refund_plan_ms = [500]
EOF
done <<EOF
3 wechatpay global-order wechat 41
4 alipay order alipay 42
5 qfpay code qfpay 43
6 qfpay order qfpay 43
EOF
printf '\n[[routes]]\nmethods = ["%s"]\nscenes = ["%s"]\nchannels = [%s]\n' \
  QR_CODE APP 4 MICROPAY POS 5 QR_CODE UNATTENDED 6 >> site-1.toml
"$bin/loadgen" channel --config channel.toml &
for name in wechatpay alipay; do "$bin/loadgen" channel --config $name.toml --time-lapse 600 --payers 100ms & done
"$bin/loadgen" channel --config qfpay.toml --time-lapse 600 --payers 3600s --barcode-payers 100%:100ms &

reachable='.channels[0, 1, 2]' serve
as alice keys put alipay "$app" key=channels/app_key.pem alipay_key=channels/alipay_pub.pem
as alice keys put qfpay "$app_code" key=channels/qfpay-1.key
mkdir saved/{early,late}
create() { as alice merchant create "$@" | grep -o 'psk_.*' > "saved/$1/token"; }
create early --name 朝阳咖啡 --account "wechatpay=$account" --account "alipay=$app" --account "qfpay=$app_code"
create late --name 浅草茶屋 --account "wechatpay=$global" --mcc 5812
as alice merchant webhook set M000001 "http://127.0.0.1:${hundred}44/events" > /dev/null

# Only `open` has a `time_expire` of its own.
order() { jq -cn '{amount: 1000, currency: $ARGS.positional[0], method: "QR_CODE"} + '"$2" --args "$1"; }
shop=late
reach PAID PUT payments/late/yen "$(order JPY '{scene: "WEB"}')"
save responses payments/late/yen

shop=early
reach PAID PUT payments/early/sm2 "$(order CNY '{scene: "APP"}')"
reach PAID PUT payments/early/till "$(order HKD '{scene: "POS", method: "MICROPAY", payer_token: "287634438256644001"}')"
reach SUCCESS PUT payments/early/till/refunds/old '{"amount":100,"currency":"HKD"}'
reach WAIT_PAYER PUT payments/early/open "$(order HKD "{scene: \"UNATTENDED\", time_expire: $((noon + 7000))000}")"
reach CLOSED POST payments/early/overtaken/close
terms=${terms/$((noon + 2 * 86400))/$((noon + 89 * 86400))}
link link
save responses payments/early/{sm2,till,till/refunds/old,open,overtaken} links/early/link
stop
cp -a data/site-1 data/log-only
serve
checkpoint_all
"$bin/payswitch" backup backups --ship ./ship
stop

date +%s > saved/time
for site in site-1 log-only; do "$bin/payswitch" log verify data/$site/worker-0; done
rm -r ship backups channels/{app_key.pem,app_cert_key.pem,qfpay-?.key,wechat-{v2,global}.toml}
tar czSf "$out" --sort=name --owner=0 --group=0 -- *
ls -l "$out"
