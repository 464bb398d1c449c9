# GitLab 15.6 or newer for right-size.sh, which documents these functions. Set FORGE_FILE to the path of this file.
# shellcheck shell=bash disable=SC2154 # right-size.sh sets $branch and $number.
: "${CI_API_V4_URL:?set CI_API_V4_URL}" "${CI_PROJECT_ID:?set CI_PROJECT_ID}" "${GITLAB_TOKEN:?set GITLAB_TOKEN}"
[ "$MERGE_METHOD" != rebase ] || stop 2 "MERGE_METHOD must be merge or squash: on GitLab, the project chooses fast-forward merges"

# The token goes through a pipe, because other users can read a command line.
project() { # PATH [FLAGS of curl]
  local answer
  answer=$(curl --silent --show-error --fail-with-body --max-time 60 --header @<(echo "PRIVATE-TOKEN: $GITLAB_TOKEN") \
    "${@:2}" "$CI_API_V4_URL/projects/$CI_PROJECT_ID$1") || { say "GitLab: projects/$CI_PROJECT_ID$1: $answer" && return 1; }
  echo "$answer"
}
api() { project "/merge_requests$1" "${@:2}"; }
send() { api "$2" --request "$1" --header 'Content-Type: application/json' --data-binary @- >/dev/null; } # METHOD PATH <JSON

forge_find() {
  api "?state=all&per_page=100&source_branch=$branch" |
    jq 'map(select(.source_project_id == .target_project_id)) | max_by([.state == "opened", .iid]) | .iid // empty'
}

forge_view() {
  api "/$number" | jq -r '(if .state | IN("merged", "closed") then .state
    elif .detailed_merge_status == "ci_must_pass"
      and (.head_pipeline.status | IN("created", "waiting_for_resource", "preparing", "pending", "running")) then "pending"
    else .detailed_merge_status end | sub("^ci_still_running$"; "pending")
    | sub("^mergeable$"; "ready") | sub("^(unchecked|checking|preparing|approvals_syncing)$"; "unknown") | ascii_upcase)
    + " \(.sha) \(.target_branch)"'
}

forge_closed_at() { api "/$number" | jq -r '.closed_at // empty'; }
forge_refusals() { project "" | jq -r '"rebase", ({always: "merge", never: "squash"}[.squash_option // ""] // empty)'; }

# A merge request is locked while GitLab merges it.
forge_is_queued() { api "/$number" | jq '.state == "locked" or .state == "opened" and .merge_when_pipeline_succeeds'; }

forge_create() {
  jq -Rs --arg title "$1" --arg target_branch "$2" --arg source_branch "$branch" \
    '{$title, $target_branch, $source_branch, description: .}' | send POST ""
}

forge_edit() { jq -Rs --arg title "${1:-}" '{$title, description: .} | del(.title | select(. == ""))' | send PUT "/$number"; }
forge_close() { jq -n --arg body "$1" '{$body}' | send POST "/$number/notes" && send PUT "/$number" <<<'{"state_event": "close"}'; }
forge_merge() { jq -n --arg sha "$1" --arg method "$MERGE_METHOD" '{$sha, squash: ($method == "squash")}' | send PUT "/$number/merge"; }

forge_how_to_apply() {
  local variables="\`NAMESPACE=$NAMESPACE\`"
  [ -z "${GROUP_NAME:-}" ] || variables="\`GROUP_NAME=$GROUP_NAME\`, \`GROUP_NAMESPACES=$GROUP_NAMESPACES\`"
  echo "approve this merge request, and run a pipeline on the default branch with \`RIGHT_SIZE=apply\`, $variables" \
    "and \`COMMIT\` set to the commit that you approved"
}
