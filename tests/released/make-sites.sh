#!/usr/bin/env bash
# As make.sh, for three sites at format level 5 that are killed with open payments and refunds. It
# needs the binaries of 0.9.0, the last version that could begin a log at that level:
#   tests/released/make-sites.sh DIRECTORY-WITH-ITS-BINARIES tests/released/level-5.tar.gz
# Needs jq, and free ports from 22900 on.
hundred=229 here=$(realpath "$(dirname "$0")")
source "$here/common.sh"
init --sites 3
sed -i -e '/^namespace/d' -e 's/^first_level = 14/first_level = 5/' site-?.toml
"$bin/loadgen" channel --config channel.toml --decline 10% --late 25%:600000 &
sites=()
for n in 1 2 3; do "$bin/payswitch" serve --config site-$n.toml & sites+=($!); done
eventually holds '[.channels[].up, .shards[].leader > 0, .shards[].level == 5] | all'
"$bin/loadgen" run --config gateway.toml --zipf 0 --mix pay=60,refund=35,close=5 --rate 40 --duration 6 \
  --warmup 0 --deadline 1 --follow 0 --acks acks & load=$!
sleep 5
kill -9 "${sites[@]}"
wait $load || true
tar czf "$out" --sort=name --owner=0 --group=0 data acks kek.key merchants.toml gateway-merchants.toml site-1.toml
ls -l "$out"
