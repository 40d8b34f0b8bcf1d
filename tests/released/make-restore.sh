#!/usr/bin/env bash
# As make-shops.sh, for a released version that has off-site backups and restore windows:
#   tests/released/make-restore.sh DIRECTORY-WITH-ITS-BINARIES tests/released/level-N.tar.gz
# A deployment with a namespace, enforced staff, and two merchants that have links, stores and
# external refunds. It has three states:
#   site-1.toml    the site; `early` is in checkpoints and the history, and `late` only in the log
#   offsite/       its uploads; `early` is in the full backup, `late` in tails, and `lost-*` in neither
#   restored.toml  a site restored from them: resumed, with one channel's list, and not finished
# saved/ holds secrets and that version's responses. Needs jq, and free ports from 21500 on.
hundred=215
source "$(dirname "$0")/common.sh"
init
add_wallet_and_checkout
sed -i 's|certs/admin\.|certs/viewer.|' site-1.toml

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
