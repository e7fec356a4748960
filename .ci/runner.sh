# shellcheck shell=bash
# Selects, runs and reports the steps that .ci/run defines. The step `a-b` is the function `step_a_b`.

declare -a default_steps quick_steps background_steps release_steps optional_steps remembered_steps unread_files
step_limit=30m
# The exit code of a step that cannot run on this machine.
skipped=77
# Holds the digest of the inputs with which each remembered step has last passed.
passed=target/passed

usage() {
  fold -s -w 100 <<END
Usage: .ci/run [quick | release | STEP...]

Without arguments, runs: ${default_steps[*]} ${background_steps[*]}
It skips those of these that have passed in this clone with the same inputs: ${remembered_steps[*]}
quick, the check before a commit, runs: ${quick_steps[*]}
release, the further checks before a release, runs: ${release_steps[*]}
Run only when named: ${optional_steps[*]}
END
}

# Prints a digest of the compiler, its settings, and the files that the remembered steps can read, including new ones.
digest_inputs() {
  {
    rustc --version --verbose
    env | grep -E '^(CARGO_|RUST|LOOM_|PROPTEST_|REDLOCK_)' | sort
    # A deleted file stays listed until the deletion is staged.
    git ls-files -z --cached --others --exclude-standard -- . "${unread_files[@]/#/:!}" | xargs -0 sha256sum 2>&1 || true
  } | sha256sum
}

is_remembered() {
  [[ ${inputs-} && " ${remembered_steps[*]} " == *" $1 "* ]]
}

# Runs each step in its own process, so that `set -e` ends only that step, and appends its result to $results.
run_steps() {
  local name start result
  for name; do
    printf '\n==> %s\n' "$name"
    if is_remembered "$name" && [[ $(cat "$passed/$name" 2>/dev/null) == "$inputs" ]]; then
      printf '%-16s %5ss  %s\n' "$name" 0 'ok (passed before with the same inputs)' | tee -a "$results"
      continue
    fi

    start=$SECONDS result=ok
    timeout --foreground "$step_limit" bash .ci/run --step "$name" &> >(tee "$logs/$name") || result="FAILED (exit $?)"
    [[ $result == "FAILED (exit $skipped)" ]] && result=skipped
    printf '%-16s %5ss  %s\n' "$name" "$((SECONDS - start))" "$result" | tee -a "$results"

    # If a file has changed during the run, it is unknown which version has passed.
    if [[ $result == ok ]] && is_remembered "$name" && [[ $(digest_inputs) == "$inputs" ]]; then
      mkdir -p "$passed"
      echo "$inputs" >"$passed/$name"
    fi
  done
}

# The background steps only compute. At idle priority they use the time in which other steps wait for servers or
# downloads, without disturbing timing tests.
run_default() {
  inputs=$(digest_inputs)

  # Job control gives the background steps a process group that can be stopped as a whole.
  set -m
  (
    chrt --idle --pid 0 "$BASHPID"
    # On a busy machine they get no CPU until the other steps have ended.
    step_limit=60m
    run_steps "${background_steps[@]}"
  ) </dev/null >"$logs/background" 2>&1 &
  background=$!
  set +m
  run_steps "${default_steps[@]}"
  # Bash can forget a job that ended long ago, so the last step's result shows whether all of them have run.
  wait "$background" 2>/dev/null || true
  grep -q "^${background_steps[-1]} " "$results" || echo 'background steps FAILED' >>"$results"
  background=
  cat "$logs/background"
}

clean_up() {
  if [[ ${background-} ]]; then
    kill -- "-$background" 2>/dev/null || true
  fi
  rm -rf "$logs"
}

main() {
  local name selected=() failed
  case ${1-} in
    --step) "step_${2//-/_}"; return ;;
    -h | --help) usage; return ;;
  esac
  for name; do
    if [[ $name == quick ]]; then
      selected+=("${quick_steps[@]}")
    elif [[ $name == release ]]; then
      selected+=("${release_steps[@]}")
    elif declare -F "step_${name//-/_}" >/dev/null; then
      selected+=("$name")
    else
      echo "unknown step: $name" >&2
      usage >&2
      return 64
    fi
  done

  logs=$(mktemp -d)
  results=$logs/results
  trap clean_up EXIT
  if (($#)); then run_steps "${selected[@]}"; else run_default; fi

  # Many CI systems show only the end of the output.
  mapfile -t failed < <(awk '/FAILED/ { print $1 }' "$results")
  for name in "${failed[@]}"; do
    printf '\n==> %s failed; its output ended with:\n' "$name"
    tail -n 50 "$logs/$name" | cut -c -300
  done
  printf '\n==> summary after %dm %02ds\n' "$((SECONDS / 60))" "$((SECONDS % 60))"
  cat "$results"
  if ((${#failed[@]})); then
    echo "failed steps: ${failed[*]}"
    return 1
  fi
}
