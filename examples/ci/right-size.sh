#!/usr/bin/env bash
# Right-sizes $NAMESPACE, or the $GROUP_NAMESPACES of $GROUP_NAME, through one pull request. Run it in the root of a clone.
#
#   right-size.sh propose [FLAGS of recommend]   on the deployed branch: opens or updates one pull request
#   right-size.sh apply [FLAGS of rollout]       on the approved commit: runs the canary, and merges what has passed
#   right-size.sh undo                           anywhere: rolls back the decreases of a pull request that was closed
#   right-size.sh verify [FLAGS of status]       anywhere: fails if a value needs attention since its cut
#
# To undo a merge, open a pull request with the result of `kubectl kapr commit --revert COMMIT`; see docs/undo.md.
#
# docs/guides/ci.md in kapr's repository has the settings and the rules.
# Names and messages from the cluster are only ever arguments or file contents, never shell code.
set -euo pipefail

methods=${MERGE_METHOD:-merge squash rebase} # in the order of preference
: "${NAMESPACE:=}" "${GROUP_NAME:=}" "${GROUP_NAMESPACES:=}" "${HOLD_TIMEOUT:=10m}" "${CHECK_TIMEOUT:=30m}" "${MERGE_METHOD:=merge}" "${REQUIRE_CANARY:=true}"
: "${ALL_VALUES:=true}" "${SUBJECT_PREFIX:=}" "${SIGNOFF:=false}" "${PLAN_FLAGS:=}" "${FORGE_FILE:=}"
group=${GROUP_NAME:-${NAMESPACE:?set NAMESPACE, or GROUP_NAME and GROUP_NAMESPACES}}
branch=right-size/$group
# The last commit that this script pushed to a branch without other people's work. Authors and messages survive an amend.
own_ref=refs/kapr/proposed/$group
# Below it, NUMBER/TIME is the proposal of a pull request that was closed then. The time is 0 if this script closed it.
closed_refs=refs/kapr/closed/$group
# For jq: the NAMESPACE/TYPE/NAME of an item.
name='def name: "\(.workload.namespace)/\(.workload.kind | ascii_downcase)/\(.workload.name)";'
number='' state='' head='' base='' # of the pull request
child='' signal_code='' is_applying=false has_rolled_out=false has_left_out=false has_pushed=false has_incomplete_rollback=false keeps_values=false

# ---- The forge: GitHub, unless FORGE_FILE replaces these functions. They act on the pull request $number from $branch.

# Prints the number of the open pull request, or else of the latest one, or nothing. Those from forks do not count.
forge_find() {
  gh pr list --head "$branch" --state all --json number,state,isCrossRepository \
    --jq 'map(select(.isCrossRepository | not)) | max_by([.state == "OPEN", .number]) | .number // empty'
}

# Prints "STATE HEAD-COMMIT BASE-BRANCH".
# STATE is MERGED, CLOSED, READY, PENDING (checks are running), UNKNOWN (ask again), BEHIND (it must be updated),
# or a word for what blocks it. After CHANGES_REQUESTED, CHECK_FAILED or CONFLICT, waiting does not help.
forge_view() {
  local pull word
  # UNSTABLE means that a check which is not required has not passed.
  pull=$(gh pr view "$number" --json state,mergeStateStatus,reviewDecision,headRefOid,baseRefName --jq '
    (if .state != "OPEN" then .state
     elif .mergeStateStatus == "BLOCKED" and (.reviewDecision | IN("REVIEW_REQUIRED", "CHANGES_REQUESTED")) then .reviewDecision
     else .mergeStateStatus | sub("^(CLEAN|HAS_HOOKS|UNSTABLE)$"; "READY") end) + " \(.headRefOid) \(.baseRefName)"') || return 1
  word=${pull%% *}
  if [ "$word" = BLOCKED ]; then
    # Not every token may read the checks. They may then still be running.
    word=$(gh pr view "$number" --json statusCheckRollup --jq '
      if any(.statusCheckRollup[]? | .status, .state; IN("REQUESTED", "QUEUED", "WAITING", "IN_PROGRESS", "PENDING", "EXPECTED"))
      then "PENDING" else "BLOCKED" end') || word=PENDING
  fi
  echo "$word ${pull#* }"
}

# Optional. Prints a line for each of merge, squash and rebase that $base refuses, or "all: REASON". Fails if it cannot tell.
forge_refusals() {
  local refused rules
  # shellcheck disable=SC2016 # The variables are GraphQL's.
  refused=$(gh api graphql -F owner='{owner}' -F repo='{repo}' -F number="$number" -f query='
    query($owner: String!, $repo: String!, $number: Int!) { repository(owner: $owner, name: $repo) {
      mergeCommitAllowed squashMergeAllowed rebaseMergeAllowed autoMergeAllowed
      pullRequest(number: $number) { isMergeQueueEnabled baseRef { refUpdateRule { requiresLinearHistory } } } } }' --jq '
    .data.repository | if .pullRequest.isMergeQueueEnabled then
      if .autoMergeAllowed then "queue" else "all: the merge queue needs the repository setting \"Allow auto-merge\"" end
    else (select(.mergeCommitAllowed == false or .pullRequest.baseRef.refUpdateRule.requiresLinearHistory) | "merge"),
      (select(.squashMergeAllowed == false) | "squash"), (select(.rebaseMergeAllowed == false) | "rebase") end') || return 1
  # A queue has its own method.
  [ "$refused" != queue ] || return 0
  echo "$refused"
  (($(git rev-list --count "origin/$base..HEAD") <= 100)) || echo rebase # GitHub rebases no more commits.
  if rules=$(gh api "repos/{owner}/{repo}/rules/branches/${base//\//%2F}" --paginate --jq '.[] | objects
    | if .type == "required_linear_history" then "merge"
      else (["merge", "squash", "rebase"] - (.parameters.allowed_merge_methods // empty))[] end' 2>&1); then
    echo "$rules"
  elif [[ $rules != *'Upgrade to GitHub'* ]]; then # That is the answer for a plan without rulesets.
    say "$rules" && return 1
  fi
}

# Optional. Prints when it was closed, in RFC 3339.
forge_closed_at() { gh pr view "$number" --json closedAt --jq '.closedAt // empty'; }

# Prints true if the forge will merge it by itself, or else false.
forge_is_queued() {
  # shellcheck disable=SC2016 # The variables are GraphQL's.
  gh api graphql -F owner='{owner}' -F repo='{repo}' -F number="$number" -f query='
    query($owner: String!, $repo: String!, $number: Int!) { repository(owner: $owner, name: $repo) {
      pullRequest(number: $number) { isInMergeQueue autoMergeRequest { enabledAt } } } }' \
    --jq '.data.repository.pullRequest | .isInMergeQueue or .autoMergeRequest != null'
}

forge_create() { gh pr create --head "$branch" --title "$1" --base "$2" --body-file -; } # TITLE BASE-BRANCH <TEXT
forge_close() { gh pr close "$number" --comment "$1"; }                                  # COMMENT
# `gh pr edit` before 2.82.1 asks for classic projects, which github.com refuses.
forge_edit() { gh api --method PATCH "repos/{owner}/{repo}/pulls/$number" ${1:+-f "title=$1"} -F body=@- >/dev/null; } # [TITLE] <TEXT
# Merges or queues it, and fails if the branch is at another commit.
forge_merge() { gh pr merge "$number" "--$MERGE_METHOD" --match-head-commit "$1"; } # COMMIT
# Prints what a reviewer does to start `apply`.
forge_how_to_apply() { echo "approve this pull request"; }

# ---- All steps

say() { echo "right-size: $*" >&2; }
stop() { say "$2" && exit "$1"; } # EXIT-CODE MESSAGE
remote_commit() { git ls-remote origin "$1" | cut -f1; }
is_open() { [[ -n $number && $state != MERGED && $state != CLOSED ]]; }
view() { forge_view >"$scratch/view" && read -r state head base <"$scratch/view"; }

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
  kubectl-kapr "$@" <&0 &
  child=$!
  wait "$child" || code=$?
  # A signal ends the wait, but kapr may still be cleaning up.
  while [ -n "$signal_code" ] && kill -0 "$child" 2>/dev/null; do wait "$child" || true; done
  child=
  [ -z "$signal_code" ] || exit "$signal_code"
  return "$code"
}

# Runs a command that reads the cluster for each part of the group. One that fails does not stop the others: the exit code is
# 10 if any has that, the last failure's if all fail, and 8 if some do.
in_group() { # COMMAND [FLAGS]
  local part code failures=0 last=0 needs_attention=false
  for part in "${parts[@]}"; do
    code=0
    [[ ${#parts[@]} = 1 ]] || say "$1 $part"
    kapr "$1" "$part" "${@:2}" >"$scratch/part" || code=$?
    cat "$scratch/part"
    if [[ -s $scratch/part && ${*: -2} = '-o yaml' ]]; then echo ---; fi
    case $code in 0) ;; 10) needs_attention=true ;; *) failures=$((failures + 1)) last=$code ;; esac
  done
  if $needs_attention; then return 10; elif ((failures > 0 && failures < ${#parts[@]})); then return 8; fi
  return "$last"
}

status_of() { kapr status "${1#*/}" --namespace "${1%%/*}" -o json >"$scratch/status"; } # NAMESPACE/TYPE/NAME

# Copies kapr's output without the steps that this script takes itself. It ends when kapr does.
without_next_steps() {
  trap '' INT TERM
  local line is_step=false
  while IFS= read -r line; do
    if [[ $line = 'next  '* ]]; then is_step=true; elif [[ $line != '      '* ]]; then is_step=false; fi
    $is_step || [[ $line =~ ^\ *(to\ |before\ merge|without\ git).*\ \ kubectl\ kapr\ (adopt|commit|export|rollout)\  ]] || printf '%s\n' "$line"
  done
}

# Exit code 8 means that some workloads were skipped, and are listed. If all are, it is 7.
commit() {
  local code=0
  kapr commit "$@" "${commit_flags[@]}" --strict --yes 2> >(without_next_steps >&2) || code=$?
  if [ "$code" = 8 ]; then has_left_out=true; else return "$code"; fi
}

# kapr does not fetch. It needs the default branch, the merge base, and the history that shows reverts.
fetch() {
  local depth=()
  [ "$(git rev-parse --is-shallow-repository)" = false ] || depth=(--unshallow)
  git fetch --quiet --prune "${depth[@]}" origin '+refs/heads/*:refs/remotes/origin/*' && git remote set-head origin --auto >/dev/null
}

# Whether a commit has only this script's changes. An update from the base branch adds none.
is_own() { # COMMIT BASE-BRANCH
  local own commit ids=()
  own=$(remote_commit "$own_ref")
  [ "$own" != "$1" ] || return 0
  [ -n "$own" ] && git fetch --quiet origin "$own_ref" || return 1
  for commit in "$own" "$1"; do ids+=("$(git diff --unified=0 "origin/$2...$commit" | git patch-id --stable)"); done
  [[ -n ${ids[0]} && ${ids[0]} = "${ids[1]}" ]]
}

# Passes one command's flags on to another: appends them to ARRAY, without workloads and the flags that match.
pass_on() { # ARRAY EXCEPT-REGEX ARGUMENTS...
  local -n array=$1
  local word keep=false
  for word in "${@:3}"; do
    if [[ $word =~ ^($2) ]]; then keep=false; elif [[ $word = -* ]]; then keep=true; fi
    if $keep; then array+=("$word"); fi
    [[ $word = -* && $word != *=* && $word != *-verify ]] || keep=false
  done
}

# Writes the pull request's text for HEAD to $scratch/text. A plan that refuses has a text too.
describe() { # [NOTE]
  local flags=()
  pass_on flags '--history|--max-failed|--keep-going' "${plan_flags[@]}"
  # The second plan only adds the usage. A short history must not look like a refusal.
  if kapr plan "${from_git[@]}" "${flags[@]}" --keep-going -o markdown >"$scratch/plan" &&
    kapr plan "$scope" --from git --history 14d "${plan_flags[@]}" -o markdown >"$scratch/usage"; then
    mv "$scratch/usage" "$scratch/plan"
  else
    set -- "${1:+$1 }**Risks may be missing:** the values were not compared with the full usage history. The job's log has the reason."
  fi
  [ -s "$scratch/plan" ] || return 1
  # The total and kapr's warning come first.
  cat >"$scratch/text" <<TEXT
$(sed -E '/^(###|<details>)/,$d' "$scratch/plan")

**To merge, $(forge_how_to_apply).** A job then runs the canary, and merges what has passed.

${1:-}

$(sed -En '/^(###|<details>)/,$p' "$scratch/plan")

This text describes commit $(git rev-parse HEAD).
TEXT
}

edit() { forge_edit "${@:2}" <"$1" || { sleep 5 && forge_edit "${@:2}" <"$1"; }; } # FILE [TITLE]

# The branch and the text cannot change at once. So the old values leave the text before a push.
withdraw_text() { # [NOTE]
  printf '%s\n\n' "$@" "**Do not approve yet:** the values have no description. If this stays, run \`propose\` again." >"$scratch/withdrawn"
  edit "$scratch/withdrawn"
}

# Describes HEAD in the pull request.
publish() { # [NOTE]
  if describe "$@" && edit "$scratch/text"; then return 0; fi
  say "the text of the pull request was not updated"
  withdraw_text "$@" || true
  return 1
}

# Describes the fetched branch, whoever wrote it.
refresh() { git switch --quiet --detach "origin/$branch" && publish "$@"; } # [NOTE]

# ---- propose

# Those that the commits of `kapr commit -f` name, as NAMESPACE/TYPE/NAME.
proposed_workloads() { git log --format='%(trailers:key=Kapr-Workload,valueonly)' "$1" | sed '/^$/d' | sort -u; } # RANGE

proposed_values() { # RANGE
  git log --format=%B "$1" | awk '/^Kapr-Workload: / { workload = $2 } /^Kapr-Proposed: / { print workload, $2 }' | sort -u
}

# Records a closed pull request, whose branch may be deleted or replaced. Forgets one that was reopened.
track_closing() {
  local known own closed
  known=$(git ls-remote origin "$closed_refs/$number/*" | cut -f2)
  own=$(remote_commit "$own_ref")
  if [[ $state != CLOSED && -n $known ]]; then
    git push --quiet origin ":$known"
  elif [[ $state = CLOSED && -z $known && -n $own ]]; then
    closed=$(forge_closed_at)
    closed=$(date -d "${closed:-now}" +%s)
    git fetch --quiet origin "$own_ref"
    git push --quiet origin "$own:$closed_refs/$number/$closed"
  fi
}

stop_if_declined() { # START-COMMIT
  local ref end
  git fetch --quiet --prune origin "+$closed_refs/*:$closed_refs/*"
  for ref in $(git for-each-ref --format='%(refname:lstrip=-2)' "$closed_refs/"); do
    end=$((${ref#*/} + 28 * 86400))
    if [[ $(date +%s) -lt $end && $(proposed_values "$1..$closed_refs/$ref") = "$(proposed_values "$1..HEAD")" ]]; then
      stop 0 "pull request ${ref%/*} was closed with the same values: reopen it, or wait until $(date -ud "@$end" +%F)"
    fi
  done
}

keep_branch() { # REASON
  if is_open; then refresh; fi
  stop 0 "$branch stays as it is: $1"
}

# `recommend` compares usage with the pods, so a new proposal would lack the values that only the pods have.
keep_if_on_pods() { # WORKLOADS
  find_only_on_pods "$1"
  [ "${#only_on_pods[@]}" = 0 ] || keep_branch "the pods of ${only_on_pods[0]} have values that the template lacks"
}

# Sets the array only_on_pods.
find_only_on_pods() { # WORKLOADS
  local workload
  only_on_pods=()
  in_group status -o json >"$scratch/records"
  for workload in $(jq -r "$name"'.items[] | name' "$scratch/records" | grep -Fx "$1"); do
    status_of "$workload"
    if jq -e 'any(.pods[]; .lostWhenReplaced)' "$scratch/status" >/dev/null; then only_on_pods+=("$workload"); fi
  done
}

# This job may only read, so it cannot roll them back.
name_remaining_values() { # START-COMMIT
  local workload
  git fetch --quiet origin "$own_ref" 2>/dev/null || return 0
  find_only_on_pods "$(proposed_workloads "$1..FETCH_HEAD")"
  for workload in "${only_on_pods[@]}"; do
    say "pull request $number is closed, but the pods of $workload have values that the template lacks. To undo them:
  kubectl kapr rollback ${workload#*/} -n ${workload%%/*}"
  done
}

# Many CI systems check out a commit, and no branch.
deployed_branch() {
  git branch --show-current | grep . && return
  { git symbolic-ref refs/remotes/origin/HEAD && git for-each-ref --format='%(refname)' refs/remotes/origin/; } |
    grep -vE '^refs/remotes/origin/(HEAD$|right-size/)' | while read -r ref; do
    if git merge-base --is-ancestor HEAD "$ref"; then echo "${ref#refs/remotes/origin/}"; fi
  done | sed -n 1p | grep .
}

# An empty proposal can also mean that data is missing, or that kapr has refused the values.
close_if_needless() { # WORKLOADS [FLAGS of recommend]
  local unsettled
  in_group recommend "${@:2}" -o json >"$scratch/findings"
  unsettled=$(jq -rs --arg proposed "$1" "$name"'
    def is_settled: .ignored or .skipped == null and all(.containers[];
      .recommended == {} and .notResizable == null and (.reasons | has("requests.cpu") and has("requests.memory")));
    [.[].workloads[] | select(is_settled | not) | name | select(IN($proposed | splits("\n")))] | join(", ")' "$scratch/findings")
  [ -z "$unsettled" ] || keep_branch "kapr lacks data or refuses the values for $unsettled"
  forge_close "These workloads no longer need a change."
  git push --quiet origin "HEAD:$closed_refs/$number/0"
}

propose() {
  local start deployed tip code=0 proposed='' note=''
  pass_on plan_flags '-l|--selector|-A|--all-namespaces|--(request|limit)-margin|--(cpu|memory)-percentile|--lower-limits|--overcommit-memory|--all-values' "$@"
  if $ALL_VALUES && [[ " $* " != *' --all-values '* ]]; then set -- "$@" --all-values; fi
  fetch
  start=$(git rev-parse HEAD)
  deployed=$(deployed_branch) || stop 2 "no branch of origin has this commit: check out the branch that you deploy from"
  tip=$(git for-each-ref --format='%(objectname)' "refs/remotes/origin/$branch")
  number=$(forge_find)
  if [ -n "$number" ]; then
    view
    track_closing
  fi
  [ "$state" != CLOSED ] || name_remaining_values "$start"
  if [[ -n $tip && "$state $head" != "MERGED $tip" ]] && ! is_own "$tip" "$deployed"; then
    git merge-base --is-ancestor "$tip" HEAD || keep_branch "it has other people's commits; merge or delete it to get new proposals"
  fi
  if is_open; then
    proposed=$(proposed_workloads "$start..$tip")
    keep_if_on_pods "$proposed"
  fi

  # kapr would take the last proposal for a newer version of this one.
  git update-ref -d "refs/remotes/origin/$branch"
  in_group recommend "$@" -o yaml >"$scratch/documents" || code=$?
  case $code in 0) ;; 8) has_left_out=true ;; *) exit "$code" ;; esac
  sed '$d' "$scratch/documents" >"$scratch/values"
  if [ -s "$scratch/values" ]; then
    git switch --quiet --force-create "$branch" "$start"
    commit -f - <"$scratch/values"
  fi
  if [ "$(git rev-parse HEAD)" = "$start" ]; then
    fetch
    if is_open; then close_if_needless "$proposed" "$@"; fi
    stop 0 "nothing to propose"
  fi
  is_open || stop_if_declined "$start"

  # A squash merge makes the title a subject, and Conventional Commits start that in lower case.
  local title="${SUBJECT_PREFIX}Right-size $group"
  [[ $SUBJECT_PREFIX != [a-z]*': ' ]] || title="${SUBJECT_PREFIX}right-size $group"
  if $has_left_out; then note="Workloads that kapr refuses or cannot read were left out. The job's log has the reasons."; fi
  describe "$note"
  if is_open; then withdraw_text || stop 1 "$branch stays as it is: the text of its pull request cannot be edited"; fi
  if ! git push --atomic --force-with-lease="refs/heads/$branch:$tip" origin "HEAD:refs/heads/$branch" "+HEAD:$own_ref"; then
    if is_open; then fetch && refresh; fi
    exit 1
  fi
  if is_open; then edit "$scratch/text" "$title"; else forge_create "$title" "$deployed" <"$scratch/text"; fi
}

# ---- apply

choose_method() {
  local refused reason
  refused=$(forge_refusals) || stop 1 "cannot read which merges $base allows"
  reason=$(sed -n 's/^all: //p' <<<"$refused")
  [ -z "$reason" ] || stop 7 "the pull request cannot be merged: $reason"
  for MERGE_METHOD in $methods; do grep -qx "$MERGE_METHOD" <<<"$refused" || return 0; done
  stop 7 "$base does not allow the method ${methods// / or }: change MERGE_METHOD or the repository's settings"
}

# Waits for running checks, and leaves the forge's answer in $state.
await_forge() {
  # A forge needs some seconds after a push to either branch, and before it shows the next check.
  local deadline=$((SECONDS + check_seconds)) settled=$((SECONDS + 60)) has_seen_checks=false pause=2 tip
  while true; do
    view || state=UNKNOWN
    is_open || break
    if ! tip=$(remote_commit "refs/heads/$branch"); then state=UNKNOWN
    elif [ "$tip" != "$(git rev-parse HEAD)" ]; then state=OUTDATED
    elif [ "$head" != "$tip" ]; then state=UNKNOWN; fi
    case $state in
      PENDING | CI_STILL_RUNNING) # Older copies of gitlab.sh print the latter.
        ((SECONDS < deadline)) || break
        $has_seen_checks || say "waiting up to $CHECK_TIMEOUT for the checks"
        has_seen_checks=true pause=10 settled=$((SECONDS + 60))
        ;;
      BLOCKED | CI_MUST_PASS)
        $has_pushed || $has_seen_checks || break
        ((SECONDS < settled && SECONDS < deadline)) || break
        ;;
      UNKNOWN) ((SECONDS < settled)) || break ;;
      *) break ;;
    esac
    # In the background, so that a signal ends the wait.
    sleep "$pause" >/dev/null 2>&1 &
    wait $!
  done
}

is_behind() { [[ $state = BEHIND || $state = NEED_REBASE ]]; }

# Whether the pods have passed with all that the branch asks of them.
has_passed() {
  kapr plan "${from_git[@]}" -o json >"$scratch/review" 2>/dev/null || true
  jq -es '[.[].review.decisions[]?.decision] | any(. == "Validated") and all(IN("NeedsCanary", "Refused") | not)' "$scratch/review" >/dev/null
}

stop_blocked() { # IS-AFTER-OWN-PUSH
  local message="the pull request cannot be merged at this commit ($state): approve it again once it can"
  case $state in
    PENDING | CI_STILL_RUNNING) message="the checks have not passed within CHECK_TIMEOUT ($CHECK_TIMEOUT): approve again once they have" ;;
    CLOSED | MERGED | OUTDATED | UNKNOWN | DRAFT* | *CHANGES* | *FAILED | CONFLICT* | DIRTY) stop 7 "$message" ;;
  esac
  # A push dismisses approvals and restarts checks. That must not cost the canary.
  if $1 && has_passed; then keeps_values=true; fi
  stop 7 "$message"
}

push_head() { # PREVIOUS-HEAD
  local refs=("HEAD:refs/heads/$branch")
  if is_own "$1" "$base"; then refs+=("+HEAD:$own_ref"); fi
  git push --atomic origin "${refs[@]}"
  has_pushed=true
}

# Merges the base branch into this one. Fails if there is nothing to merge.
update_branch() {
  local before
  before=$(git rev-parse HEAD)
  fetch
  ! git merge-base --is-ancestor "origin/$base" HEAD || return 1
  say "$base has moved, so $branch is updated"
  if ! git merge --quiet --no-ff --no-edit "${merge_flags[@]}" -m "${SUBJECT_PREFIX}Merge $base into $branch" "origin/$base" >&2; then
    git merge --abort || true
    stop 7 "$branch conflicts with $base"
  fi
  push_head "$before" || exit 1
}

take_out() { # [--drop-blocked]
  local before dropped code=0
  before=$(git rev-parse HEAD)
  fetch
  commit "$scope" --from git "$@" -o json >"$scratch/commits" || code=$?
  # If every workload is blocked, only the rejected values are taken out. Any other error gets a second try.
  [ "$code" != 7 ] || set --
  [ "$code" = 0 ] || commit "$scope" --from git "$@" -o json >"$scratch/commits"
  mapfile -t dropped < <(jq -r "$name"'{workload: .toRollBack[]?} | name' "$scratch/commits")
  [ "${#dropped[@]}" = 0 ] || kapr rollback "${dropped[@]}" --from git --yes > >(without_next_steps) || has_incomplete_rollback=true
  if [ "$(git rev-parse HEAD)" != "$before" ]; then
    withdraw_text
    push_head "$before"
  fi
  if git diff --quiet "origin/$base...HEAD"; then stop 3 "no values are left to merge"; fi
  if $has_rolled_out || [ "$(git rev-parse HEAD)" != "$before" ]; then publish || true; fi
}

# Runs under `adopt`, in a shell of its own. A forge may refuse for a moment if another merge has just moved the base.
# It may also have merged although its answer was lost.
merge() {
  forge_merge "$head" || { sleep 5 && forge_merge "$head"; } || [[ $(forge_view) = MERGED* ]] || { : >"$scratch/refused" && exit 1; }
  : >"$scratch/merged"
}

adopt() { fetch && kapr adopt "${from_git[@]}" --hold-timeout "$HOLD_TIMEOUT" --yes "$@"; }

# Each round asks kapr's gate again, and none repeats the canary.
merge_passed_values() {
  local code
  for _ in {1..5}; do
    code=7
    await_forge
    if [ "$state" = READY ]; then
      [ "$MERGE_METHOD" != rebase ] || choose_method
      { declare -p branch number head scratch MERGE_METHOD && declare -f && echo merge; } >"$scratch/merge"
      rm -f "$scratch/refused"
      adopt -- bash -uo pipefail "$scratch/merge" && return 0 || code=$?
      [ -e "$scratch/refused" ] || exit "$code"
      await_forge
      [ "$state" = READY ] || is_behind || exit "$code"
    elif ! is_behind; then
      stop_if_merged
      stop_blocked "$has_pushed"
    fi
    update_branch || exit "$code"
  done
  keeps_values=true
  stop 7 "$base keeps moving: run this job again"
}

# The sync may still be to come, and would replace the pods.
stop_if_merged() {
  [ "$state" = MERGED ] || return 0
  say "someone else has merged the pull request during its canary"
  adopt --hold
  exit 8
}

# A job that is killed under `adopt` leaves its workloads paused, and no release reaches their pods.
require_released() {
  local workload held=()
  in_group status -o json >"$scratch/records"
  for workload in $(jq -r "$name"'.items[] | select(.run and .run.state != "Persisted") | name' "$scratch/records"); do
    status_of "$workload"
    # A killed job seems to be at work until its lease expires.
    if jq -e '.run.holdsWorkload and (.holder.atWork != true or (.run.origin | startswith("git HEAD ")))' "$scratch/status" >/dev/null; then
      held+=("kubectl kapr resume ${workload#*/} -n ${workload%%/*} --supersede")
    fi
  done
  [ "${#held[@]}" = 0 ] || stop 8 "the pull request is merged, but an unfinished adopt still holds workloads.
Unless its job is still running:$(printf '\n  %s' "${held[@]}")"
}

# A list of namespaces is read with --all-namespaces, which would also reach those of other teams.
require_own_namespaces() {
  local others
  [ "${#parts[@]}" -gt 1 ] || return 0
  fetch
  kapr plan "$scope" --from git -o json >"$scratch/review" || [ -s "$scratch/review" ] || stop 1 "cannot read what $branch changes"
  others=$(jq -rs '[.[].review.decisions[]?.object.namespace // empty] - $ARGS.positional | unique | join(", ")' \
    --args "${namespaces[@]}" <"$scratch/review")
  [ -z "$others" ] || stop 7 "$branch changes workloads in $others, which GROUP_NAMESPACES does not list"
}

apply() {
  local approved status=0
  pass_on plan_flags '-y|--yes|-o|--output|--dry-run|--supersede|--follow|--reason|--timeout' "$@"
  approved=$(git rev-parse HEAD)
  number=$(forge_find)
  [ -n "$number" ] || stop 1 "$branch has no pull request"
  view
  if [ "$state" = MERGED ]; then
    require_released
    stop 0 "the pull request is already merged"
  fi
  require_own_namespaces
  is_applying=true
  # A value that its team has changed on the base branch is a conflict until it is taken out.
  if is_open && [ "$(remote_commit "refs/heads/$branch")" = "$approved" ]; then take_out; fi
  await_forge
  [ "$state" = READY ] || { is_behind && has_passed; } || stop_blocked true
  choose_method

  has_rolled_out=true
  kapr rollout "${from_git[@]}" "$@" --reason "$branch was approved at $approved" --yes > >(without_next_steps) || status=$?
  case $status in 0 | 3 | 4 | 8) ;; 2) exit 7 ;; *) exit "$status" ;; esac
  if view; then stop_if_merged; fi
  take_out --drop-blocked
  if $has_incomplete_rollback; then status=4; elif [[ $status != 4 && $(git rev-parse HEAD) != "$approved" ]]; then status=8; fi

  merge_passed_values
  require_released
  return "$status"
}

# Cuts that git will not get must not stay on the pods, even those of an earlier job that was killed.
undo_unless_merged() { # EXIT-CODE
  local is_queued note="**Not merged:** the job ended with exit code $1. Its log has the reason."
  # The runs and the text belong to the job of a newer commit.
  [ "$state" != OUTDATED ] || $has_rolled_out || return 0
  if $keeps_values; then
    say "the values have passed, and stay on the pods. The next job merges them without another canary."
    refresh "**Passed, but not merged yet:** the pods keep the values. To merge, $(forge_how_to_apply). To roll back, close it." || true
    return 0
  fi
  # The queue is read first, because a pull request leaves it by merging.
  is_queued=$(forge_is_queued) || is_queued=
  view || state=
  case $state/$is_queued in
    MERGED/* | */true) return 0 ;;
    CLOSED/* | ?*/false) ;;
    *) [ ! -e "$scratch/merged" ] || return 0 ;; # Without an answer, rely on that of forge_merge.
  esac
  fetch || true
  if ! kapr rollback "$scope" --from git --yes; then
    say "the rollback is incomplete: see kubectl kapr status $scope"
    note+=" **The rollback is incomplete.**"
  fi
  if is_open; then refresh "$note" || true; fi
}

# ---- undo

undo() {
  number=$(forge_find)
  [ -n "$number" ] || stop 0 "$branch has no pull request"
  view
  [ "$state" = CLOSED ] || stop 0 "pull request $number is open or merged, so its values stay"
  fetch
  # The branch may be deleted.
  git cat-file -e "$head" 2>/dev/null || git fetch --quiet origin "$head"
  git switch --quiet --detach "$head"
  require_own_namespaces
  kapr rollback "$scope" --from git --yes
}

# ---- verify

# If something needs attention, the page of the job shows the report.
verify() {
  local status=0
  in_group status --verify --exit-code "$@" || status=$?
  if [ -n "${GITHUB_STEP_SUMMARY:-}" ] && [ "$status" = 10 ]; then
    in_group report --verify --output markdown "$@" >>"$GITHUB_STEP_SUMMARY" || say "no report was written"
  fi
  return "$status"
}

# ---- main

# Whether FORGE_FILE has left these functions as they were.
is_githubs() { local one; for one; do [[ $github_functions = *"$(declare -f "$one")"* ]] || return 1; done; }

finish() {
  local code=$?
  # From here on, only another signal stops the work.
  signal_code=
  if $is_applying; then undo_unless_merged "$code"; fi
  rm -rf "$scratch"
  exit "$code"
}

[[ -z $GROUP_NAME || $GROUP_NAME =~ ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$ ]] || stop 2 "GROUP_NAME may have only lower-case letters, digits and dashes"
[[ -n $GROUP_NAME || -z $GROUP_NAMESPACES ]] || stop 2 "GROUP_NAMESPACES needs a GROUP_NAME"
[ -n "$GROUP_NAME" ] || GROUP_NAMESPACES=$NAMESPACE
read -ra namespaces <<<"${GROUP_NAMESPACES//[,$'\n']/ }"
[[ ${namespaces[*]} =~ ^(\*|[a-z0-9][-a-z0-9\ ]*)$ ]] || stop 2 "GROUP_NAMESPACES must be a list of namespaces, or * for all"
# The parts are read in turn. The scope is that of the commands that read the branch, which has only the group's values.
parts=("${namespaces[@]/#/--namespace=}") scope=--all-namespaces
if [ "${namespaces[*]}" = '*' ]; then parts=("$scope"); elif [ "${#parts[@]}" = 1 ]; then scope=${parts[0]}; fi
from_git=("$scope" --from git) commit_flags=(--subject-prefix="$SUBJECT_PREFIX") merge_flags=()
read -ra plan_flags <<<"${PLAN_FLAGS//$'\n'/ }"
case $SIGNOFF in true) commit_flags+=(--signoff) merge_flags=(--signoff) ;; false) ;; *) stop 2 "SIGNOFF must be true or false" ;; esac
case $ALL_VALUES in true | false) ;; *) stop 2 "ALL_VALUES must be true or false" ;; esac
case $REQUIRE_CANARY in true) from_git+=(--require-canary) commit_flags+=(--require-canary) ;; false) ;; *) stop 2 "REQUIRE_CANARY must be true or false" ;; esac
[[ $MERGE_METHOD =~ ^(merge|squash|rebase)$ ]] || stop 2 "MERGE_METHOD must be merge, squash or rebase"
[[ $CHECK_TIMEOUT =~ ^(([0-9]+)h)?(([0-9]+)m)?(([0-9]+)s)?$ ]] || stop 2 "CHECK_TIMEOUT must be a duration, such as 90s, 30m or 1h"
check_seconds=$((10#0${BASH_REMATCH[2]} * 3600 + 10#0${BASH_REMATCH[4]} * 60 + 10#0${BASH_REMATCH[6]}))
[[ ${1:-} =~ ^(propose|apply|undo|verify)$ ]] || stop 2 "usage: $0 propose|apply|undo|verify [FLAGS]"
github_functions=$(declare -f) method_before=$MERGE_METHOD
# shellcheck source=/dev/null
[[ -z $FORGE_FILE || $1 = verify ]] || source "$FORGE_FILE"
[ "$MERGE_METHOD" = "$method_before" ] || methods=$MERGE_METHOD
# Another forge must not inherit GitHub's optional functions.
if is_githubs forge_refusals && ! is_githubs forge_view forge_merge; then
  forge_refusals() { say "FORGE_FILE has no forge_refusals, so only the merge will show whether its method is allowed"; }
fi
if is_githubs forge_closed_at && ! is_githubs forge_view; then forge_closed_at() { :; }; fi

scratch=$(mktemp -d)
trap finish EXIT
trap 'forward 130' INT
trap 'forward 143' TERM HUP
"$@"
