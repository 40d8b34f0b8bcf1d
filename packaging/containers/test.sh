#!/usr/bin/env bash
# test.sh validate         checks the Compose files and manifests; needs docker-compose, kubectl and
#                          kubernetes-validate (PyPI)
# test.sh build [OPTIONS]  builds both images with these options of `podman build`;
#                          `--build-context build=DIR` takes the programs from DIR, after
#                          `packaging/licences.py DIR/licences`
# test.sh run              runs the sandbox and the manual's Compose steps with those images; needs
#                          root, docker-compose, and podman with netavark and aardvark-dns
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
here=$root/packaging/containers
export PAYSWITCH_IMAGE=localhost/payswitch-test COMPOSE_PROJECT_NAME=payswitch-test-$$ COMPOSE_PROGRESS=quiet
wallet=172.29.74.200:7491
expiry=$(($(date +%s) + 3600))000

step() { printf '\n== %s\n' "$*"; }
fail() { echo "FAILED: $*" >&2; exit 1; }
admin() { docker compose run --rm operator admin --config "staff/${who:-alice}/admin.toml" "$@"; }

# Podman 4.3 reports success for every `run --rm`, so such containers are removed afterwards.
docker() {
  if [ "${*:2:2}" != "run --rm" ]; then
    docker-compose "${@:2}"
    return $?
  fi
  local code=0
  timeout 300 docker-compose run --name "$(container command)" "${@:4}" || code=$?
  podman rm -fv -t 0 "$(container command)" >/dev/null
  return $code
}

eventually() { # COMMAND
  local deadline=$((SECONDS + 120))
  until "$@" >"$work/last" 2>&1; do
    ((SECONDS < deadline)) || fail "$*: $(cat "$work/last")"
    sleep 1
  done
}

prints() { # TEXT COMMAND
  local output
  output=$("${@:2}" 2>&1) || true
  echo "$output"
  [[ $output == *"$1"* ]]
}

manual() { # NUMBER of a shell block
  awk -v wanted="$1" '/^```/ { inside = /sh$/ && ++seen == wanted; next } inside' "$root/docs/operate/containers.md"
}

container() { echo "$COMPOSE_PROJECT_NAME-$1-1"; }

# The engine's own health check, which runs the command in compose.yaml.
all_healthy() { for n in 1 2 3; do eventually podman healthcheck run "$(container site-$n)"; done; }

# From another container, so that `plain_from` applies.
payment() { # SITE ORDER [CURL-OPTIONS]
  podman exec "$(container wallet)" curl -sS -m 15 "http://site-$1:7406/v1/payments/shop/order-$2" \
    -H "Authorization: Bearer $(cat config/site-1/http.token)" "${@:3}"
}

pay() { # SITE ORDER
  eventually prints '"PAID"' payment "$1" "$2" -X PUT -d '{"amount":1,"currency":"CNY","method":"MICROPAY",
    "scene":"POS","payer_token":"13456789012345670'"$2"'","time_expire":'"$expiry"'}'
}

wipe() { # SITE...
  for n; do
    podman rm -f -t 0 "$(container "site-$n")"
    podman volume rm "${COMPOSE_PROJECT_NAME}_site-$n"
  done
}

clean_up() {
  local code=$?
  ((code == 0)) || docker compose logs --tail 15 || true
  docker compose down --volumes --timeout 0 || true
  kill "$engine"
  rm -rf "$work"
}

start_engine() {
  work=$(mktemp -d)
  cd "$work"
  cp "$here"/{compose,sandbox}.yaml .
  export DOCKER_HOST=unix://$work/engine.sock
  podman system service --time 0 "$DOCKER_HOST" 2>engine.log &
  engine=$!
  trap clean_up EXIT
  eventually test -S engine.sock
}

test_sandbox() {
  step "sandbox"
  export COMPOSE_FILE=sandbox.yaml
  sed -i -E 's/127.0.0.1:[0-9]+:/127.0.0.1::/' sandbox.yaml
  docker compose up -d
  eventually prints "Type a command" docker compose logs
  prints "Creating sample sales" docker compose logs >/dev/null || fail "the sandbox has no C compiler"
  local name token
  name=$(container sandbox)
  token=$(podman exec "$name" cat /tmp/sandbox/http.token)
  for port in 17402 17412 17422; do eventually curl -fsS "http://$(podman port "$name" $port)/ready"; done
  eventually prints transaction_id curl -sS -X PUT -H "Authorization: Bearer $token" \
    "http://$(podman port "$name" 17406)/v1/payments/M000001/order-1" \
    -d '{"amount":1250,"currency":"CNY","method":"QR_CODE","scene":"WEB","time_expire":'"$expiry"'}'
  docker compose stop
  [ "$(podman wait "$name")" = 0 ] || fail "the sandbox did not end with a clean audit"
  docker compose down
}

# Adds a simulated wallet, and cuts the network off from real ones.
add_wallet() {
  export COMPOSE_FILE=compose.yaml:test.yaml
  cat >test.yaml <<END
networks: { default: { internal: true } }
services:
  # Podman's default limits may exceed this machine's.
  site-1: { ports: !reset [], ulimits: &limits { nofile: $(ulimit -Hn), nproc: 4096 } }
  site-2: { ports: !reset [], ulimits: *limits }
  site-3: { ports: !reset [], ulimits: *limits }
  wallet:
    image: $PAYSWITCH_IMAGE-sandbox
    entrypoint: [loadgen, channel, --config, /wallet/wechatpay.toml]
    volumes: ["./wallet:/wallet"]
    networks: { default: { ipv4_address: ${wallet%:*} } }
END
  install -d -o 999 wallet
  docker compose run --rm wallet --init wechatpay --listen $wallet
}

# What the manual leaves to an editor, with timeouts for a small, busy machine.
fill_in() {
  install -o 999 -m 600 -t config/site-1/channels wallet/channels/*
  mv config/site-1/channels/{wechat,wechatpay}.toml
  sed -i -e "s|^access.*|access = ['https://$wallet']\nca = 'channels/wechat-ca.pem'|" \
    -e 's/^round_trip_ms.*/round_trip_ms = 100/' -e 's/^\[log\]/&\nsegment_mib = 8/' config/site-1/site.toml
  printf '[[merchants]]\nid = "shop"\nkeys = [{ key_id = 1, kind = "hmac-sha256", secret = "%s" }]\n' \
    "$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')" >>config/site-1/merchants.toml
}

test_sites() {
  step "three sites"
  add_wallet
  # The payments below use the token for all merchants.
  eval "$(manual 1 | sed 's/ --no-token//')"
  fill_in
  eval "$(manual 2)"
  all_healthy
  [ "$(podman exec "$(container site-1)" grep -cP '^(Uid:\t999\t.*|CapBnd:\t0+|Seccomp:\t2)$' /proc/1/status)" = 3 ] ||
    fail "the site is privileged"
  eventually admin merchant put site-1/merchants.toml
  local who
  for who in alice bob; do
    eventually admin account shop wechatpay "$(grep -m1 -oP '^mchid = "\K\d+' wallet/channels/wechat.toml)" --propose
  done
  pay 1 1

  step "a site is killed, and returns in a new container"
  podman rm -f -t 0 "$(container site-1)"
  pay 2 2
  docker compose up -d site-1
  all_healthy
  docker compose exec -T site-1 sh -c 'kill -HUP 1'
  eventually prints reload docker compose logs site-1
  eval "$(manual 3)"
}

test_restore() {
  step "two wiped sites do not begin anew"
  docker compose stop site-1
  [ "$(podman wait "$(container site-1)")" = 0 ] || fail "site 1 did not stop gracefully"
  wipe 2 3
  for n in 2 3; do prints "has no log" docker compose run --rm site-$n || fail "site $n started"; done

  step "restore"
  wipe 1
  local cluster
  cluster=$(grep -oP '^cluster = "\K\w+' config/site-1/site.toml)
  eval "$(manual 4) <<<'lose acknowledged payments of $cluster'"
  eval "$(manual 2 | sed 's/in 1 2 3/in 2 3/')"
  for n in 2 3; do eventually admin member add $n; done
  eventually admin restore resume
  all_healthy
  for order in 1 2; do eventually prints '"PAID"' payment 3 $order; done
  pay 2 3
  eval "$(manual 3)"
}

case ${1:-} in
  validate)
    for file in compose sandbox; do docker compose -f "$here/$file.yaml" --profile tools config --quiet; done
    kubectl kustomize "$here/kubernetes" | kubernetes-validate --strict -k 1.34 -
    ;;
  build)
    podman build "${@:2}" -t $PAYSWITCH_IMAGE "$root"
    podman build "${@:2}" -t $PAYSWITCH_IMAGE-sandbox --target sandbox "$root"
    ;;
  run)
    exec </dev/null
    start_engine
    test_sandbox
    test_sites
    test_restore
    ;;
  *) echo "usage: $0 validate | build [OPTIONS] | run" >&2; exit 2 ;;
esac
step "passed"
