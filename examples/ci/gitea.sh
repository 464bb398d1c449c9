# Gitea for right-size.sh, which documents these functions. Set FORGE_FILE to the path of this file.
# shellcheck shell=bash disable=SC2154 # right-size.sh sets $branch and $number.
: "${GITEA_URL:?set GITEA_URL}" "${GITEA_REPOSITORY:?set GITEA_REPOSITORY to OWNER/NAME}" "${GITEA_TOKEN:?set GITEA_TOKEN}"

# The token goes through a pipe, because other users can read a command line.
api() { # PATH [FLAGS of curl]
  local answer
  answer=$(curl --silent --show-error --fail-with-body --max-time 60 --header @<(echo "Authorization: token $GITEA_TOKEN") \
    "${@:2}" "${GITEA_URL%/}/api/v1/repos/$GITEA_REPOSITORY${1:+/$1}") || { say "Gitea: $1: $answer" && return 1; }
  echo "$answer"
}
send() { api "$2" --request "$1" --header 'Content-Type: application/json' --data-binary @- >/dev/null; } # METHOD PATH <JSON

# The list has no filter for the branch.
forge_find() {
  local wanted page pulls
  for wanted in open closed; do
    for page in {1..20}; do
      pulls=$(api "pulls?state=$wanted&limit=50&page=$page") || return 1
      [ "$pulls" != '[]' ] || break
      jq -e --arg branch "$branch" 'map(select(.head.label == $branch and .head.repo_id == .base.repo_id).number) | max // empty' \
        <<<"$pulls" && return 0
    done
  done
  return 0
}

# `mergeable` ignores approvals. It is false for a conflict, but also while Gitea looks for one.
forge_view() {
  local pull
  pull=$(api "pulls/$number") || return 1
  {
    echo "$pull" && api "branches/$(jq -r .base.ref <<<"$pull")" && api "pulls/$number/reviews?limit=50" &&
      if [ "$(jq -r .state <<<"$pull")" = open ]; then api "commits/$(jq -r .head.sha <<<"$pull")/status?limit=50"; fi
  } | jq -rs '
    def glob: gsub("(?<c>[.+^$()|])"; "\\\(.c)") | gsub("\\*"; ".*") | gsub("\\?"; ".") | gsub("\\[!"; "[^")
      | gsub("\\{(?<any>[^}]*)\\}"; "(\(.any | split(",") | join("|")))") | "^\(.)$";
    . as [$pull, $rules, $reviews, $commit] | [$reviews[] | select(.official and (.dismissed | not))] as $reviews
    | [$rules | select(.enable_status_check) | (.status_check_contexts[]? // "*") | glob as $required
      | ($commit.statuses[]? | select(.context | test($required)).status) // "pending"] as $checks | $pull
    | if .merged then "MERGED" elif .state == "closed" then "CLOSED" elif .draft then "DRAFT"
      elif any($reviews[]; .state == "REQUEST_CHANGES") then "CHANGES_REQUESTED"
      elif ($reviews | map(select(.state == "APPROVED")) | length) < $rules.required_approvals then "NOT_APPROVED"
      elif any($checks[]; IN("success", "skipped", "pending") | not) then "CHECK_FAILED"
      elif .mergeable | not then "UNKNOWN" elif any($checks[]; . == "pending") then "PENDING"
      else "READY" end + " \(.head.sha) \(.base.ref)"'
}

forge_refusals() {
  api "" | jq -r '{merge: .allow_merge_commits, squash: .allow_squash_merge, rebase: .allow_rebase} | to_entries[] | select(.value | not).key'
}

forge_closed_at() { api "pulls/$number" | jq -r '.closed_at // empty'; }
forge_is_queued() { echo false; }
forge_create() { jq -Rs --arg title "$1" --arg base "$2" --arg head "$branch" '{$title, $base, $head, body: .}' | send POST pulls; }
forge_edit() { jq -Rs --arg title "${1:-}" '{$title, body: .} | del(.title | select(. == ""))' | send PATCH "pulls/$number"; }
forge_close() { jq -n --arg body "$1" '{$body}' | send POST "issues/$number/comments" && send PATCH "pulls/$number" <<<'{"state": "closed"}'; }
forge_merge() { jq -n --arg Do "$MERGE_METHOD" --arg head_commit_id "$1" '{$Do, $head_commit_id}' | send POST "pulls/$number/merge"; }
