# shellcheck shell=bash
# The parts of `.ci/run long`, each of which can have a machine of its own, and their builds.
# Also `.ci/run mutants`, which is no such part, because it edits the sources and takes hours.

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
    alerts) python3 tests/alert_drill --programs "$programs" ;;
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
    fuzz) tests/fuzz/run 10 ;;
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
    *-sm2) "${run[@]}" --rate 10000 ;;
    # An election after a stall of the machine would fail these.
    city-switch | drain-site | rolling-restart | transfer-storm) "${run[@]}" --quick --round-trip 40 ;;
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
  names=$("$programs/loadgen" drill list --all | sed '1,/^$/d' | grep -o '^[^ ]\+' | grep -vxF -e bad-days -e "$tested" |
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

cargo_mutants() {
  target/cargo-mutants/bin/cargo-mutants mutants --in-diff target/mutants/changes.diff "$@"
}

# cargo-mutants cannot draw a sample, but a shard can be as small as one mutant. In place, it reuses
# the tests' build. Its exit codes 2 and 3 mean that the mutant has survived, or that a test hung.
try_mutant() { # INDEX TOTAL [OPTIONS]
  PAYSWITCH_TEST_FAIL_FAST=1 PROPTEST_MAX_SHRINK_ITERS=0 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1 \
    cargo_mutants --shard "$1/$2" --output "target/mutants/$1" --in-place --baseline skip --caught --unviable "${@:3}" ||
    [[ $? = [23] ]]
}

mutants_with() { # OUTCOME...
  local outcome
  for outcome; do find target/mutants -path "*/mutants.out/$outcome.txt" -exec cat {} +; done
}

# The crates that depend on a mutant take much longer to build, so only a survivor meets their tests.
retry_survivors() { # TOTAL TIMEOUT CRATE...
  local index crate users
  for index in $(find target/mutants -path '*/mutants.out/missed.txt' ! -empty | cut -d/ -f3 | sort -n); do
    crate=$(grep -om1 '"package": "[^"]*' "target/mutants/$index/mutants.out/mutants.json" | cut -d'"' -f4)
    mapfile -t users < <(cargo tree --locked --workspace --invert "$crate" --prefix none |
      cut -d' ' -f1 | grep -vx "$crate" | grep -xFf <(printf '%s\n' "${@:3}") | sort -u)
    [ ${#users[@]} = 0 ] || try_mutant "$index" "$1" --timeout "$2" "${users[@]/#/--test-package=}"
  done
}

sample_mutants() {
  local crates=(switch switch-{admin,base,channel,engine,http,replica,worker}) size=${MUTANTS:-60}
  local unit_tests=(cargo test --locked --lib --quiet "${crates[@]/#/--package=}") total order index limit drawn=0 tried=0 caught
  step "installation of cargo-mutants"
  cargo install --quiet --locked --root target/cargo-mutants --version 27.1.0 cargo-mutants
  rm -rf target/mutants && mkdir target/mutants
  git diff --no-ext-diff --no-color --find-renames -l0 --src-prefix=a/ --dst-prefix=b/ "${MUTANTS_SINCE:-$(<.ci/last-release)}" -- '*.rs' >target/mutants/changes.diff
  total=$(cargo_mutants --list | wc -l)
  [ "$total" != 0 ] || { echo "The changes have no mutants." >&2; return 1; }
  step "build of the unit tests"
  "${unit_tests[@]}" --no-run
  step "unit tests without a mutant"
  limit=$SECONDS
  "${unit_tests[@]}"
  limit=$((2 * (SECONDS - limit) + 20))
  step "$size of $total mutants"
  mapfile -t order < <(shuf -i "0-$((total - 1))")
  # Each round replaces those that did not compile. In the order of their files, they share builds.
  while ((tried < size && drawn < total)); do
    for index in $(printf '%s\n' "${order[@]:drawn:size-tried}" | sort -n); do
      try_mutant "$index" "$total" --timeout "$limit"
    done
    drawn=$((drawn + size - tried)) tried=$(mutants_with caught timeout missed | wc -l)
  done
  step "survivors, with the tests of other crates"
  retry_survivors "$total" "$limit" "${crates[@]}"
  [ "$tried" != 0 ] || { echo "No mutant compiles." >&2; return 1; }
  caught=$(mutants_with caught timeout | wc -l)
  mutants_with missed | sed 's/^/Survived: /'
  echo "The tests caught $caught of $tried mutants ($((100 * caught / tried))%), $(mutants_with timeout | wc -l) of them by a timeout."
  [ "$caught" = "$tried" ]
}
