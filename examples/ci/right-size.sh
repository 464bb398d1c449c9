#!/usr/bin/env bash
# The steps of right-size.yml; docs/guides/ci.md in kapr's repository has their rules. Run it in the root of a clone.
#
#   right-size.sh propose [FLAGS of recommend]   on the deployed branch: opens or updates one pull request
#   right-size.sh apply [FLAGS of rollout]       on the approved commit: runs the canary, and merges what has passed
#   right-size.sh verify [FLAGS of status]       anywhere: fails if a value needs attention since its cut
#
# NAMESPACE is required. HOLD_TIMEOUT is how long `apply` waits for the merge and the sync.
# SUBJECT_PREFIX starts the commit subjects and the pull request's title. SIGNOFF=true signs off each commit.
# Names and messages from the cluster are only ever arguments or file contents, never shell code.
set -euo pipefail

: "${NAMESPACE:?set NAMESPACE}"
: "${HOLD_TIMEOUT:=10m}"
: "${SUBJECT_PREFIX:=}"
: "${SIGNOFF:=false}"
branch=right-size/$NAMESPACE
# The last commit that this script pushed to a branch without other people's work. Authors and messages survive an amend.
own_ref=refs/kapr/proposed/$NAMESPACE
# For jq: the TYPE/NAME of an item.
name='def name: "\(.workload.kind | ascii_downcase)/\(.workload.name)";'

scratch=$(mktemp -d)
child=
signal_code=
# Marks the runs of `apply` in their records. Empty until it may have started any.
reason=

# ---- All steps

say() { echo "right-size: $*" >&2; }

stop() { # EXIT-CODE MESSAGE
  say "$2"
  exit "$1"
}

# A CI runner signals only this shell, and kapr needs the signal to release its workloads.
forward() { # EXIT-CODE
  signal_code=$1
  [ -n "$child" ] || exit "$1"
  kill -TERM "$child" 2>/dev/null || true
}

# Runs in the background, because bash delays its traps during a foreground command. For the same reason, its output goes
# to a file rather than into $(...).
kapr() {
  local code=0
  kubectl-kapr "$1" --namespace "$NAMESPACE" "${@:2}" <&0 &
  child=$!
  wait "$child" || code=$?
  # A signal ends the wait, but kapr may still be cleaning up.
  while [ -n "$signal_code" ] && kill -0 "$child" 2>/dev/null; do wait "$child" || true; done
  child=
  [ -z "$signal_code" ] || exit "$signal_code"
  return "$code"
}

commit() { # FLAGS of commit
  local habits=(--subject-prefix="$SUBJECT_PREFIX")
  [ "$SIGNOFF" = false ] || habits+=(--signoff)
  kapr commit "$@" "${habits[@]}" --strict --yes
}

# kapr does not fetch. It needs the default branch, the merge base, and the history that shows reverts.
fetch() {
  local depth=()
  [ "$(git rev-parse --is-shallow-repository)" = false ] || depth=(--unshallow)
  git fetch --quiet --prune "${depth[@]}" origin '+refs/heads/*:refs/remotes/origin/*'
  git remote set-head origin --auto >/dev/null
}

remote_commit() { git ls-remote origin "$1" | cut -f1; }

# ---- propose

# A field of the branch's pull requests in this state. A fork can have a branch of the same name.
pull_requests() { # STATE FIELD
  gh pr list --head "$branch" --state "$1" --json "$2,isCrossRepository" --jq ".[] | select(.isCrossRepository | not) | .$2"
}

is_replaceable() { # TIP
  [ "$1" = "$(remote_commit "$own_ref")" ] || git merge-base --is-ancestor "$1" HEAD ||
    [[ $(pull_requests merged headRefOid) = *"$1"* ]]
}

# Those that the commits of `kapr commit -f` name, as TYPE/NAME.
proposed_workloads() { # RANGE
  git log --format='%(trailers:key=Kapr-Workload,valueonly)' "$1" | jq -Rrn '[inputs | capture("/(?<name>.+)").name] | unique[]'
}

# `recommend` compares usage with the pods, so a new proposal would lack the values that only the pods have.
keep_if_on_pods() { # TYPE/NAME...
  local workload
  kapr status -o json >"$scratch/records"
  for workload; do
    jq -e --arg workload "$workload" "$name"'any(.items[]; name == $workload)' "$scratch/records" >/dev/null || continue
    kapr status "$workload" -o json >"$scratch/status"
    if jq -e 'any(.pods[]; .lostWhenReplaced)' "$scratch/status" >/dev/null; then
      stop 0 "the pull request stays as it is: the pods of $workload have values that the template lacks"
    fi
  done
}

# An empty proposal can also mean that data is missing, or that kapr has refused the values.
close_if_needless() { # NUMBER WORKLOADS [FLAGS of recommend]
  local unsettled
  kapr recommend "${@:3}" -o json >"$scratch/findings"
  unsettled=$(jq -r --arg proposed "$2" "$name"'
    def is_settled: .ignored or .skipped == null and all(.containers[];
      .recommended == {} and .notResizable == null and (.reasons | has("requests.cpu") and has("requests.memory")));
    [.workloads[] | select(is_settled | not) | name | select(IN($proposed | splits("\n")))] | join(", ")' "$scratch/findings")
  [ -z "$unsettled" ] || stop 0 "the pull request stays open: kapr lacks data or refuses the values for $unsettled"
  gh pr close "$1" --comment "These workloads no longer need a change."
}

propose() {
  local base base_branch tip number proposed=
  fetch
  base=$(git rev-parse HEAD)
  base_branch=$(git branch --show-current)
  tip=$(git for-each-ref --format='%(objectname)' "refs/remotes/origin/$branch")
  number=$(pull_requests open number)
  if [ -n "$tip" ] && ! is_replaceable "$tip"; then
    stop 0 "$branch has other people's commits: merge or delete it to get new proposals"
  fi
  if [ -n "$number" ]; then
    proposed=$(proposed_workloads "$base..$tip")
    # shellcheck disable=SC2086 # One word for each workload.
    keep_if_on_pods $proposed
  fi

  git switch --quiet --force-create "$branch"
  kapr recommend "$@" -o yaml >"$scratch/values"
  if [ -s "$scratch/values" ]; then
    # Exit code 8 means that some workloads were skipped, and are listed. If all are, it is 7, and the job fails.
    commit -f - <"$scratch/values" || [ $? = 8 ]
  fi
  if [ "$(git rev-parse HEAD)" = "$base" ]; then
    say "nothing to propose"
    [ -z "$number" ] || close_if_needless "$number" "$proposed" "$@"
    return
  fi

  git push --atomic --force-with-lease="refs/heads/$branch:$tip" origin "HEAD:refs/heads/$branch" "+HEAD:$own_ref"
  local action=(create --head "$branch" --base "$base_branch")
  [ -z "$number" ] || action=(edit "$number")
  # A squash merge makes the title a subject, and Conventional Commits start that in lower case.
  local title="${SUBJECT_PREFIX}Right-size $NAMESPACE"
  [[ $SUBJECT_PREFIX != [a-z]*': ' ]] || title="${SUBJECT_PREFIX}right-size $NAMESPACE"
  # shellcheck disable=SC2016 # The backquotes are Markdown.
  {
    git log --reverse --format='### %s%n```%n%b```' "$base..HEAD"
    echo
    echo 'To pin a value, annotate the workload in its manifest on the deployed branch, such as with'
    echo '`kapr.dev/min: requests.cpu=500m,requests.memory=1Gi`. To exclude it, use `kapr.dev/ignore: "true"`.'
  } | gh pr "${action[@]}" --title "$title" --body-file -
}

# ---- apply

# A field of the pull request, as it was when the job started.
pull_request() { jq -r ".$1" "$scratch/pull-request"; }

# The pull request's mergeStateStatus at HEAD, or else MERGED, CLOSED or OUTDATED.
merge_state() {
  local head state
  head=$(git rev-parse HEAD)
  # GitHub needs some seconds after a push to either branch.
  for _ in {1..15}; do
    gh pr view "$branch" --json state,headRefOid,mergeStateStatus >"$scratch/merge-state" || return
    state=$(jq -r --arg head "$head" '
      if .state != "OPEN" then .state elif .headRefOid != $head then "OUTDATED" else .mergeStateStatus end' "$scratch/merge-state")
    case $state in
      OUTDATED) [ "$(remote_commit "refs/heads/$branch")" = "$head" ] || break ;;
      UNKNOWN) ;;
      *) break ;;
    esac
    sleep 2
  done
  echo "$state"
}

require_mergeable() {
  local state
  state=$(merge_state)
  case $state in
    # UNSTABLE means that a check which is not required has not passed, such as this job.
    CLEAN | HAS_HOOKS | UNSTABLE) ;;
    *) stop 7 "the pull request cannot be merged at this commit ($state): approve it again once it can" ;;
  esac
}

is_merged_or_queued() {
  local state is_queued
  # `gh pr view` has no field for the merge queue. The queue is read first, because a pull request leaves it by merging.
  # shellcheck disable=SC2016 # The variables are GraphQL's.
  is_queued=$(gh api graphql -F owner='{owner}' -F repo='{repo}' -F number="$(pull_request number)" -f query='
    query($owner: String!, $repo: String!, $number: Int!) { repository(owner: $owner, name: $repo) {
      pullRequest(number: $number) { isInMergeQueue autoMergeRequest { enabledAt } } } }' \
    --jq '.data.repository.pullRequest | .isInMergeQueue or .autoMergeRequest != null') || is_queued=
  state=$(gh pr view "$branch" --json state --jq .state) || state=
  case $state/$is_queued in
    MERGED/* | */true) true ;;
    CLOSED/* | OPEN/false) false ;;
    # Without an answer, rely on `gh pr merge`, which succeeds only if it has merged or queued.
    *) [ -e "$scratch/accepted" ] ;;
  esac
}

# Writes what kapr would do with each workload of the branch to $scratch/plan. With --verify, only a cut has a check of metrics.
plan() { # [FLAGS of rollout]
  # With --parallel, even a single workload is listed in a FleetResult.
  kapr rollout --from git --parallel auto "$@" --verify --dry-run server -o json >"$scratch/events" ||
    stop 7 "kapr cannot plan the rollout of this branch"
  jq -s '[.[] | select(.kind == "FleetResult").items[]]' "$scratch/events" >"$scratch/plan"
}

# The last run of each workload, as an array in $scratch/runs.
read_runs() {
  kapr history -o json >"$scratch/history"
  jq "$name"'.items | group_by(name) | map(max_by(.run))' "$scratch/history" >"$scratch/runs"
}

# Commits the old values where the branch has rolled-back ones that kapr now refuses, or that have failed in this job.
take_out_failed() {
  local failed code=0
  read_runs
  # Without names, `commit` would also add the values of other people's runs.
  # It lists the edits even if it refuses some or all workloads.
  kapr commit --dry-run -o json >"$scratch/edits" || code=$?
  [ -s "$scratch/edits" ] || return "$code"
  failed=$(jq -r --arg reason "$reason" --slurpfile plan "$scratch/plan" --slurpfile edits "$scratch/edits" "$name"'
    def is_refused: name | IN($plan[0][] | select(.exitCode == 7) | name);
    def has_failed_here: .reason == $reason and .ending.cause.reason != "Asked";
    def has_edit: name | IN($edits[0].items[] | select(.files != []) | name);
    .[] | select(.state == "RolledBack" and (is_refused or has_failed_here) and has_edit) | name' "$scratch/runs")
  # shellcheck disable=SC2086 # One word for each workload.
  [ -z "$failed" ] || commit $failed
}

# Values that git will not get must not stay on the pods. They have not failed, so the next approval may try them again.
undo_unless_merged() {
  local own workload revision
  if is_merged_or_queued; then return; fi
  read_runs
  own=$(jq -r --arg reason "$reason" "$name"'
    .[] | select(.reason == $reason and (.state | IN("RolledBack", "Persisted") | not)) | "\(name) \(.revision)"' "$scratch/runs")
  [ -n "$own" ] || return 0
  say "the pull request is neither merged nor queued, so its runs are rolled back"
  # shellcheck disable=SC2046 # One word for each workload.
  kapr rollback $(cut -d' ' -f1 <<<"$own") --yes || say "the rollback is incomplete: see kubectl kapr status -n $NAMESPACE"
  while read -r workload revision; do
    # A run may have been failing when a signal stopped it, and then stays denied.
    kapr denied "$workload" -o json >"$scratch/denied" </dev/null
    if jq -e --arg revision "$revision" 'all(.items[]; .revision != $revision)' "$scratch/denied" >/dev/null; then
      kapr allow "$workload" "$revision" </dev/null || true
    fi
  done <<<"$own"
}

# adopt would refuse the merge, so no pod is resized.
require_no_refusal() {
  local refused
  refused=$(jq -r "$name"'.[] | select(.exitCode | IN(0, 10) | not) | "\(name): \(.reason // .outcome)"' "$scratch/plan")
  [ -z "$refused" ] || stop 7 "kapr refuses these workloads:"$'\n'"$refused"
}

plans_a_cut() {
  jq -e 'any(.[].plannedChecks // empty; .evaluators != [] or any(.notChecked[]; .check == "metrics"))' "$scratch/plan" >/dev/null
}

push_after() { # APPROVED-COMMIT
  local refs=("HEAD:refs/heads/$branch")
  [ "$(remote_commit "$own_ref")" != "$1" ] || refs+=("+HEAD:$own_ref")
  git push --atomic origin "${refs[@]}"
}

merge() {
  # The canary takes a while, and a release may have changed the values meanwhile.
  fetch
  if git diff --quiet "origin/$(pull_request baseRefName)...HEAD"; then stop 3 "no values are left to merge"; fi
  require_mergeable
  # shellcheck disable=SC2016 # The inner shell expands its arguments.
  kapr adopt --from git --hold-timeout "$HOLD_TIMEOUT" --yes -- bash -c '"${@:2}" && : >"$1"' merge "$scratch/accepted" \
    gh pr merge "$branch" --merge --match-head-commit "$(git rev-parse HEAD)"
}

apply() {
  local approved status=0 required=()
  approved=$(git rev-parse HEAD)
  gh pr view "$branch" --json number,state,baseRefName >"$scratch/pull-request"
  [ "$(pull_request state)" != MERGED ] || stop 0 "the pull request is already merged"
  require_mergeable
  fetch
  plan "$@"
  take_out_failed
  [ "$(git rev-parse HEAD)" = "$approved" ] || plan "$@"
  require_no_refusal
  # --verify goes on if it finds no Prometheus. With this flag, kapr refuses instead.
  if plans_a_cut; then required=(--require-history 1h); fi

  reason="$branch was approved at $approved"
  kapr rollout --from git "${required[@]}" "$@" --reason "$reason" --yes || status=$?
  case $status in
    0) ;;
    3 | 8)
      plan "$@"
      take_out_failed
      ;;
    *) exit "$status" ;;
  esac
  if [ "$(git rev-parse HEAD)" != "$approved" ]; then
    push_after "$approved"
    status=8
  fi
  merge
  return "$status"
}

# ---- verify

# If something needs attention, the page of the job shows the report.
verify() {
  local status=0
  kapr status --verify --exit-code "$@" || status=$?
  if [ -n "${GITHUB_STEP_SUMMARY:-}" ] && [ "$status" = 10 ]; then
    kapr report --verify --output markdown "$@" >>"$GITHUB_STEP_SUMMARY" || say "no report was written"
  fi
  return "$status"
}

finish() {
  local code=$?
  # From here on, only another signal stops the work.
  signal_code=
  [ -z "$reason" ] || undo_unless_merged
  rm -rf "$scratch"
  exit "$code"
}

trap finish EXIT
trap 'forward 130' INT
trap 'forward 143' TERM HUP

[[ $SIGNOFF = true || $SIGNOFF = false ]] || stop 2 "SIGNOFF must be true or false"
case ${1:-} in
  propose | apply | verify) "$@" ;;
  *) stop 2 "usage: $0 propose|apply|verify [FLAGS]" ;;
esac
