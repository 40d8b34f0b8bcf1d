# shellcheck shell=bash
# Timed steps and background jobs for .ci/run. Their files are in target/ci.

mkdir -p target/ci
: >target/ci/steps
rm -f target/ci/failed.out
declare -A running=()
job='' current_step='' step_began=0 idle_before=0

idle_ticks() { awk '/^cpu / { print $5 + $6; exit }' /proc/stat; }

end_step() {
  [ -n "$current_step" ] || return 0
  local idle=$((($(idle_ticks) - idle_before) / $(getconf CLK_TCK)))
  printf '%6d %8d %9d  %s\n' "$step_began" $((SECONDS - step_began)) "$idle" \
    "${job:+(background) }$current_step" >>target/ci/steps
  current_step=''
}

step() {
  end_step
  current_step=$* step_began=$SECONDS idle_before=$(idle_ticks)
  printf '\n== %s (at %d s)\n' "$*" "$SECONDS"
}

# If the command fails, the summary repeats the end of its output, which has the cause.
logged() { # COMMAND...
  "$@" 2>&1 | tee target/ci/failed.out && rm target/ci/failed.out
}

# A job has its own process group, so that it can be ended with all its children.
start() { # NAME FUNCTION [ARGUMENTS]
  set -m
  (
    job=$1 current_step=''
    "${@:2}"
    end_step
  ) </dev/null >"target/ci/$1.out" 2>&1 &
  running[$1]=$!
  set +m
}

# Prints each job's output, and fails if a job did.
await() { # [NAME...]
  local name code=0
  for name; do
    step "wait for $name"
    wait "${running[$name]}" || code=$?
    unset "running[$name]"
    cat "target/ci/$name.out"
    [ "$code" = 0 ] || return "$code"
  done
}

finish() {
  local code=$? last=$current_step name
  for name in "${!running[@]}"; do
    kill -- "-${running[$name]}" 2>/dev/null || true
    echo "The job '$name' was not awaited. Its output is in target/ci/$name.out."
    [ "$code" != 0 ] || code=1
  done
  end_step
  printf '\n%6s %8s %9s  %s\n' start seconds 'idle CPU' step
  sort -sn target/ci/steps
  [ ! -f target/ci/failed.out ] || tail -n 8 target/ci/failed.out
  if [ "$code" = 0 ]; then echo "Passed in $SECONDS s."; else echo "FAILED after $SECONDS s: $last"; fi
  exit "$code"
}
trap finish EXIT
# Otherwise `finish` would see the status of the last command that ended.
trap 'exit 130' INT
trap 'exit 143' TERM HUP
