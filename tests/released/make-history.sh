#!/usr/bin/env bash
# As make.sh, for a released version that has a history and archives:
#   tests/released/make-history.sh DIRECTORY-WITH-ITS-BINARIES tests/released/level-N.tar.gz
# Payments, refunds and closes, most of them only in the history and in archives; then events
# that nobody took, and payments that the channel has not answered. Ports from 27400 on must be
# free.
set -euo pipefail
bin=$(realpath "$1") out=$(realpath -m "$2")
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
"$bin/payswitch" init --dir . --merchants 2 --port-base 27400
# Many shards make checkpoints small and soon due, small segments the files.
sed -i -e 's/^shards = 12/shards = 64/' site-1.toml gateway.toml
sed -i -e 's/^keep_mib = 1024/keep_mib = 1   /' \
  -e 's/^\[log\]/&\nsegment_mib = 1\nbatch_max_kib = 64\nreserve_mib = 1\ncheckpoint_mib = 1/' \
  -e 's/^\[worker\]/&\nblock_max_bytes = 32768\nqueue_delay_max_ms = 10000/' \
  -e 's/^\[engine\]/[history]\nrecent_mib = 0\n&/' site-1.toml
metric() { curl -s 127.0.0.1:27402/metrics | awk "/^payswitch_$1\\{/ { n += \$2 } END { print n + 0 }"; }
run() { "$bin/loadgen" run --config gateway.toml --zipf 0 --warmup 0 "$@"; }

"$bin/loadgen" channel --config channel.toml --decline 10% & channel=$!
"$bin/payswitch" serve --config site-1.toml & switch=$!
until "$bin/payswitch" admin --config site-1.toml status 2>/dev/null | grep -q '(ready)'; do sleep 0.2; done
sleep 2
for ((id = 10; $(find data -name '*.wal.zst' | wc -l) < 2; id++)); do
  run --mix pay=70,refund=25,close=5 --rate 40 --duration 5 --run-id $id
done

# Its subscriber has gone when the payers act.
kill $channel; wait $channel || true
"$bin/loadgen" channel --config channel.toml --payers 6s & channel=$!
sleep 4
timeout -s KILL 3 "$bin/loadgen" run --config gateway.toml --zipf 0 --events --acks acks \
  --rate 4 --run-id 2 || true
until [ "$(metric orders_open)" = 0 ]; do sleep 0.2; done

# What this one does not answer stays open.
kill $channel; wait $channel || true
"$bin/loadgen" channel --config channel.toml --drop-reply 100% & channel=$!
sleep 4
run --rate 8 --duration 1 --deadline 3 --run-id 3
kill $switch; wait $switch || true
"$bin/payswitch" log verify data/site-1/worker-0 | grep -v '^shard'
tar czSf "$out" --sort=name --owner=0 --group=0 data kek.key merchants.toml gateway-merchants.toml site-1.toml
ls -l "$out"
