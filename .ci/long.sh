# shellcheck shell=bash
# The parts of `.ci/run long`, each of which can have a machine of its own, and their builds.

drill_parts=(drills-{1..4})
# shellcheck disable=SC2034 # .ci/run reads it.
long_parts=(alerts "${drill_parts[@]}" bad-days overload {process,drill}-tests packages
  simulation flaws search unit-tests fuzz)
programs=$(realpath -m "${PAYSWITCH_TEST_PROGRAMS:-target/release}")
last_release=$PWD/target/last-release/$(<.ci/last-release)/payswitch

# Leaves both programs and the integration tests, `it`, in target/release.
build_release() {
  step "release build"
  cargo build --locked --release --quiet
  cargo test --locked --release --quiet -p tests --test it --no-run --message-format=json-render-diagnostics |
    grep -o '[^"]*/it-[0-9a-f]\+' | tail -1 | xargs -I{} cp {} target/release/it
}

build_last_release() {
  local commit sources
  step "build of the last release"
  [ ! -x "$last_release" ] || return 0
  commit=$(<.ci/last-release) sources=$(mktemp -d)
  git archive "$commit" | tar -xC "$sources"
  (cd "$sources" && PAYSWITCH_COMMIT=${commit::12} cargo build --locked --release --quiet --bin payswitch)
  install -D "$sources/target/release/payswitch" "$last_release"
  rm -rf "$sources"
}

run_parts() { # NAME...
  PATH=$PWD/target/rclone/bin:$PATH
  step "packages, toolchains, Python and Node libraries"
  install_tools
  [ -n "${PAYSWITCH_TEST_PROGRAMS:-}" ] || ! wants 'alerts|drill.*|bad-days|overload|process-tests|packages' || build_release
  cat loadgen/drills/known-misses.txt
  run_each run_part "$@"
}

# Runs a step for each name, also after one has failed.
run_each() { # FUNCTION NAME...
  local name failed=()
  end_step
  for name in "${@:2}"; do
    # As a condition, the function would ignore its commands' failures.
    set +e
    (set -e; trap end_step EXIT; step "$name"; "$1" "$name")
    case $? in 0) ;; *) failed+=("$name") ;; esac
    set -e
  done
  [ ${#failed[@]} = 0 ] || { step "failures in ${failed[*]}"; return 1; }
}

run_part() { # NAME
  case $1 in
    alerts) python3 packaging/alert_drill --programs "$programs" ;;
    drills-*) share_of_drills "${1#drills-}" ;;
    bad-days) "$programs/loadgen" drill bad-days --waive-timing ;;
    # It measures its own peak, so a slow machine excuses nothing.
    overload) until_valid "$programs/loadgen" drill overload --wallets ;;
    process-tests) long_process_tests ::long:: --skip=drill::long:: ;;
    drill-tests) long_process_tests drill::long:: ;;
    packages) check_interfaces; check_packages ;;
    simulation) all_seeds worker::sim:: --skip=sim::tests::flaws ;;
    flaws) all_seeds sim::tests::flaws ;;
    search) tests/search 1200 --from "${EPOCHSECONDS}000" ;;
    unit-tests) long_unit_tests ;;
    fuzz) fuzz/run 10 ;;
  esac
}

# Optimised, the seeds run several times faster. The simulated crates keep their assertions.
all_seeds() {
  SIM_SEEDS=all cargo test --locked --release -p switch-worker --lib \
    --config=profile.release.package.{protocol,storage,switch-{channel,contract,engine,replica,worker}}.{{debug-assertions,overflow-checks}=true,debug=false} \
    -- --include-ignored "$@"
}

long_process_tests() {
  PAYSWITCH_TEST_PROGRAMS=$programs LOADGEN_KEY_CACHE=$PWD/target/test-keys \
    env -C tests "$programs/it" --ignored --test-threads 1 "$@"
}

long_unit_tests() {
  cargo test --locked --workspace --lib --quiet -- --ignored ::long:: ::saturation:: --skip=worker::sim::
  local seed=$EPOCHSECONDS
  step "unit tests, PROPTEST_RNG_SEED=$seed"
  PROPTEST_RNG_SEED=$seed cargo test --locked --workspace --lib --quiet
}

long_drill() { # NAME
  local json=target/ci/drill-$1.json
  # A shared machine's pauses are not ours.
  local run=("$programs/loadgen" drill "$1" --json "$json" --waive-timing)
  rm -f "$json"
  case $1 in
    wechatpay | wechat-global* | alipay | unionpay | wallet-down) "${run[@]}" --rate 5000 ;;
    # An election after a stall of the machine would fail these.
    drain-site | rolling-restart | transfer-storm) "${run[@]}" --quick --round-trip 40 ;;
    upgrade)
      run+=(--quick --round-trip 40 --from "${PAYSWITCH_TEST_RELEASED:-$programs/payswitch}")
      # Only the last release can begin a log at level 13.
      { [ -z "${PAYSWITCH_TEST_RELEASED:-}" ] || "${run[@]}" --from-level 13; } && "${run[@]}"
      ;;
    slow-disk) "${run[@]}" --quick || jq -er '.ended // "" | select(startswith("slow-disk needs root")) | "Left out: " + .' "$json" ;;
    *) "${run[@]}" --quick ;;
  esac
}

# The listed drills that no other part runs are dealt out in turns, so a new one needs no entry here.
share_of_drills() { # NUMBER
  local tested names
  tested=$(grep -oP '\["\K[a-z-]+(?=", "--)' tests/it/drill/long.rs)
  names=$("$programs/loadgen" drill list | sed '1,/^$/d' | grep -o '^[^ ]\+' | grep -vxF -e bad-days -e "$tested" |
    sed -n "$1~${#drill_parts[@]}p")
  # shellcheck disable=SC2086 # Each name is one word.
  run_each long_drill $names
}

check_interfaces() {
  step "the benchmark's database client"
  go vet -C benches/peers/client
  step "admin API against its OpenAPI file"
  timeout 600 .venv/bin/python tests/python/admin_api.py "$programs/loadgen"
}

check_packages() {
  local tarball
  step "packages, for the glibc of this machine"
  if command -v systemd-analyze >/dev/null && unshare --mount --pid --fork true 2>/dev/null; then
    packaging/release.sh --no-boot "$programs"
    tarball=$(echo target/dist/payswitch-*.tar.gz)
  else
    echo "Their installation is left out: that needs systemd, and permission to mount."
    tarball=$(packaging/tarball/pack.sh "$programs" target/tmp "$(getconf GNU_LIBC_VERSION | cut -d" " -f2)")
  fi
  gzip -dc "$tarball" | contains_manual
  step "containers"
  if [ -n "${PAYSWITCH_TEST_CONTAINERS:-}" ]; then
    packaging/containers/test.sh validate
    packaging/licences.py "$programs/licences"
    packaging/containers/test.sh build --build-context build="$programs"
    packaging/containers/test.sh run
  else
    echo "Left out: install what packaging/containers/test.sh needs, and set PAYSWITCH_TEST_CONTAINERS=1."
  fi
}
