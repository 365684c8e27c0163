# Runs, counts and remembers the steps of .ci/run. The folder $state has these files for each step of the last run:
#
#   STEP.log        its output
#   STEP.result     passed, failed, seconds and summary; it exists once the step has ended
#   STEP.failures   the lines that name its failures
#   STEP.times      the seconds of each of its test files
#   STEP.evidence/  logs that a lab has kept after a failure
state="$PWD/.ananta/ci"
work="$(mktemp -d)"
touch "$work/failures" "$work/times" "$work/counts" "$work/evidence" "$work/matched"
groups=()
trap 'for group in "${groups[@]}"; do kill -- "-$group" 2>/dev/null; done; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM HUP # an interrupted step has no result, so --resume runs it again

# Prints a digest of the sources, or fails without git. A run changes .ci/seeds, and may compile the BPF objects to
# other bytes.
sources() {
  local paths=(-- . ':!.ci/seeds' ':!*.bpf.o')
  { git rev-parse HEAD && git diff HEAD "${paths[@]}" && git ls-files -zo --exclude-standard "${paths[@]}" | xargs -0r cat; } \
    2>/dev/null | sha256sum | cut -c -16
}

# begin_run KIND: forgets the last run.
begin_run() { rm -rf "$state" && mkdir -p "$state" && echo "$seed $(sources) $1" >"$state/run"; }

# can_resume KIND: true if the last run was of this kind and of these sources, and had the chosen seed, if any.
can_resume() {
  local digest
  [ -e "$state/run" ] && digest="$(sources)" && [ "$(cut -d ' ' -f 2- "$state/run")" = "$digest $1" ] &&
    [[ -z "$chosen_seed" || "$(cut -d ' ' -f 1 "$state/run")" == "$chosen_seed" ]]
}

# resume_run KIND: takes the seed of the last run.
resume_run() {
  can_resume "$1" && read -r seed _ <"$state/run" && return
  echo ".ci/run: there is no run with these options and sources to resume; only a git checkout can have one" >&2 && exit 2
}

# record NAME RESULT SECONDS: a row of the last table.
record() { printf '%5d s  %-44s %s\n' "$3" "$1" "$2" | tee -a "$work/times" | sed 's/^ */== /'; }

# files_of NAME: the path of the step's files, without the ending.
files_of() { echo "$state/${1//[^a-zA-Z0-9.]/-}"; }

# execute NAME COMMAND...: counts what the command prints as `N passed, N failed`, and one failure if it fails otherwise.
# Its output stays in the file $output.
execute() {
  local name="$1" files start="$SECONDS" code=0 summary passed failed
  shift
  files="$(files_of "$name")"
  output="$files.log"
  rm -rf "$files".{result,times,evidence}
  ANANTA_EVIDENCE="$files.evidence" ANANTA_TEST_TIMES="$files.times" "$@" </dev/null 2>&1 | tee "$output" || code=$?
  summary="$(grep -aE '^[0-9]+ passed, [0-9]+ failed' "$output" | tail -n 1)"
  read -r passed _ failed _ <<<"${summary:-0 passed, 0 failed}"
  # A lab says in indented lines why a check has failed.
  awk '/^(FAIL  |VIOLATION )/ { left = 13 } !/^(FAIL  |VIOLATION |        )/ { left = 0 } left-- > 0' "$output" |
    cut -c -400 >"$files.failures"
  if [ "$code" -ne 0 ] && [ "$failed" -eq 0 ]; then
    failed=1 summary="FAILED with exit code $code"
    echo "FAIL  $name: exit code $code" >>"$files.failures"
  fi
  echo "$passed $failed $((SECONDS - start)) ${summary:-ok}" >"$files.result"
  count "$name"
}

# count NAME: adds a step that has ended to the results. Fails if the step has.
count() {
  local files passed failed seconds summary
  files="$(files_of "$1")"
  read -r passed failed seconds summary <"$files.result"
  echo "$passed $failed" >>"$work/counts"
  cat "$files.failures" >>"$work/failures"
  record "$1" "$summary" "$seconds"
  [ "$failed" -eq 0 ] || { ends_of_logs "$files" >>"$work/evidence" && false; }
}

# ends_of_logs FILES: the last lines of a step's output, and of the logs that were written last.
ends_of_logs() {
  local log
  { echo "$1.log" && find "$1.evidence" -name '*.log' -size +0 -printf '%T@ %p\n' 2>/dev/null | sort -rn | head -n 40 |
    cut -d ' ' -f 2- | sort; } | while read -r log; do
    echo "==> ${log#"$PWD/"} <==" && tail -n 15 "$log" | cut -c -400 | sed 's/^/  | /'
  done
}

# is_chosen NAME: true without --only, or if the name has one of its words.
is_chosen() {
  local word result=$((${#only[@]} > 0))
  for word in "${only[@]}"; do [[ "${1,,}" != *"${word,,}"* ]] || { echo "$word" >>"$work/matched" && result=0; }; done
  return "$result"
}

# step NAME COMMAND...: executes it, unless an earlier part of this run has, or --only leaves it out. Fails only if the
# step has failed just now.
step() {
  local chosen=1
  is_chosen "$1" || chosen=0
  if [ -e "$(files_of "$1").result" ]; then
    count "$1" || true
  elif [ "$chosen" -eq 1 ]; then
    execute "$@"
  else
    echo "0 0 1" >>"$work/counts"
    record "$1" "NOT RUN: left for --resume" 0
  fi
}

# beside COMMAND...: runs it in the background, until `join` prints its output. Only for steps that do not depend on the
# real clock. Beside a step that does, it needs `idly`.
beside() {
  set -m # a process group of its own, which the trap can end
  "$@" >"$work/beside-${#groups[@]}" 2>&1 &
  set +m
  groups+=($!)
}

# idly COMMAND...: lets it have only the processor time that others leave. Only with `beside`: it cannot be undone.
# scripts/tether.mjs passes the niceness on to new sessions.
idly() {
  renice -n 19 -p "$BASHPID" >/dev/null
  chrt --idle -p 0 "$BASHPID"
  "$@"
}

join() {
  wait
  for at in "${!groups[@]}"; do cat "$work/beside-$at"; done
  groups=()
}

finish() {
  local word
  join
  for word in "${only[@]}"; do
    grep -qxF -- "$word" "$work/matched" ||
      { echo "FAIL  --only $word: no step has this word" >>"$work/failures" && echo "0 1" >>"$work/counts"; }
  done
  cat "$work/evidence"
  if compgen -G "$state/*.times" >/dev/null; then
    printf '\nThe slowest test files; %s has all:\n' "${state#"$PWD/"}/*.times"
    sort -rn "$state"/*.times | head -n 30
  fi
  echo && cat "$work/times" && printf '%5d s  in all, in this call\n\n' "$SECONDS" && cat "$work/failures"
  awk '{ passed += $1; failed += $2; left += $3 }
    END { print passed " passed, " failed " failed" (left ? ", " left " skipped" : ""); exit (failed > 0) }' "$work/counts"
  exit
}
