# shellcheck shell=bash
# The parts of `.ci/run long`. Each builds what it needs, so it can have a machine of its own.

drill_parts=(drills-{1..6})
# shellcheck disable=SC2034 # .ci/run reads it.
long_parts=(alerts "${drill_parts[@]}" bad-days simulation-{3-sites,5-sites,others} unit-tests
  {process,drill}-tests fuzz packages)

run_part() { # NAME
  case $1 in simulation-* | unit-tests | fuzz) ;; *)
    step "release build"
    cargo build --locked --release --quiet
  esac
  step "$1"
  case $1 in
    alerts) python3 packaging/alert_drill ;;
    drills-*) share_of_drills "${1#drills-}" ;;
    bad-days) long_drill bad-days ;;
    simulation-3-sites) all_seeds three_sites_hold ;;
    simulation-5-sites) all_seeds five_sites_hold ;;
    simulation-others) all_seeds hold_under_every_seed --skip={three,five}_sites_hold ;;
    unit-tests) long_unit_tests ;;
    process-tests) long_process_tests ::long:: --skip=drill::long:: ;;
    drill-tests) long_process_tests drill::long:: ;;
    fuzz) fuzz/run 10 ;;
    packages) check_interfaces; check_packages ;;
  esac
}

# Optimised, the seeds run several times faster. The simulated crates keep their assertions.
all_seeds() {
  SIM_SEEDS=all cargo test --locked --release -p switch-worker --lib \
    --config=profile.release.package.{protocol,storage,switch-{channel,contract,engine,replica,worker}}.{{debug-assertions,overflow-checks}=true,debug=false} \
    -- --include-ignored "$@"
}

long_process_tests() { cargo test --locked --release -p tests --test it -- --ignored --test-threads 1 "$@"; }

long_unit_tests() {
  cargo test --locked --workspace --lib --quiet -- --ignored ::long::
  local seed=$EPOCHSECONDS
  step "unit tests, PROPTEST_RNG_SEED=$seed"
  PROPTEST_RNG_SEED=$seed cargo test --locked --workspace --lib --quiet
}

long_drill() { # NAME
  local json=target/ci/drill-$1.json
  local run=(drill target/release/loadgen "$1" --json "$json")
  rm -f "$json"
  case $1 in
    wechatpay | alipay | unionpay | wallet-down) "${run[@]}" --rate 5000 ;;
    restore) "${run[@]}" --rate 10000 --duration 20 ;;
    # It adapts its load to the machine, so its throughput counts.
    peak-day) target/release/loadgen drill peak-day ;;
    # An election after a stall of the machine would fail these.
    kill-site | drain-site | rolling-restart | transfer-storm | cards-restart | steady)
      "${run[@]}" --quick --round-trip 40 ;;
    upgrade) "${run[@]}" --quick --round-trip 40 --from "${PAYSWITCH_TEST_UPGRADE_FROM:-target/release/payswitch}" ;;
    overload)
      until_valid "${run[@]}" --quick && until_valid "${run[@]}" --wallets ;;
    wan-delay) until_valid "${run[@]}" --quick ;;
    slow-disk) "${run[@]}" --quick || jq -er '.ended // "" | select(startswith("slow-disk needs root")) | "Left out: " + .' "$json" ;;
    bad-days) "${run[@]}" ;;
    *) "${run[@]}" --quick ;;
  esac
}

# The listed drills are dealt out in turns, so a new one needs no entry here.
share_of_drills() { # NUMBER
  local names name failed=()
  names=$(target/release/loadgen drill list | sed '1,/^$/d' | grep -o '^[^ ]\+' | grep -vx bad-days |
    sed -n "$1~${#drill_parts[@]}p")
  for name in $names; do
    step "drill $name"
    long_drill "$name" || failed+=("$name")
  done
  [ ${#failed[@]} = 0 ] || { echo "These drills failed: ${failed[*]}" >&2; return 1; }
}

check_interfaces() {
  step "the benchmark's database client"
  go vet -C benches/peers/client
  step "admin API against its OpenAPI file"
  timeout 600 .venv/bin/python tests/python/admin_api.py target/release/loadgen
}

check_packages() {
  local tarball
  step "packages, for the glibc of this machine"
  if command -v systemd-analyze >/dev/null && unshare --mount --pid --fork true 2>/dev/null; then
    packaging/release.sh --no-boot target/release
    tarball=$(echo target/dist/payswitch-*.tar.gz)
  else
    echo "Their installation is left out: that needs systemd, and permission to mount."
    tarball=$(packaging/tarball/pack.sh target/release target/tmp "$(getconf GNU_LIBC_VERSION | cut -d" " -f2)")
  fi
  gzip -dc "$tarball" | contains_manual
  step "containers"
  if [ -n "${PAYSWITCH_TEST_CONTAINERS:-}" ]; then
    packaging/containers/test.sh validate
    packaging/licences.py target/release/licences
    packaging/containers/test.sh build --build-context build=target/release
    packaging/containers/test.sh run
  else
    echo "Left out: install what packaging/containers/test.sh needs, and set PAYSWITCH_TEST_CONTAINERS=1."
  fi
}
