# Copy this file to .github/workflows/, and right-size.sh to .github/.
#
# The runners need kubectl-kapr, kubectl, helm and gh, and a route to the cluster and its Prometheus. Each of the two
# environments has a secret KUBECONFIG: that of `propose` needs only read access. Let Actions create pull requests.
# If a push dismisses approvals, the merge fails after a workload was taken out: approve again to repeat the job.
name: right-size

on:
  schedule:
  - cron: "0 6 * * 1"
  workflow_dispatch:
  pull_request_review:
    types: [submitted]

permissions:
  contents: write
  pull-requests: write

env:
  NAMESPACE: shop
  GH_TOKEN: ${{ github.token }}
  GIT_AUTHOR_NAME: right-size
  GIT_AUTHOR_EMAIL: right-size@example.com
  GIT_COMMITTER_NAME: right-size
  GIT_COMMITTER_EMAIL: right-size@example.com

jobs:
  propose:
    if: github.event_name != 'pull_request_review'
    runs-on: self-hosted
    environment: propose
    concurrency: right-size
    steps:
    - uses: actions/checkout@v5
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        .github/right-size.sh propose

  apply:
    # The job runs the branch's script with access to production, so only a member's approval of this branch starts it.
    if: >-
      github.event.review.state == 'approved'
      && contains(fromJSON('["OWNER", "MEMBER", "COLLABORATOR"]'), github.event.review.author_association)
      && github.event.pull_request.head.repo.full_name == github.repository
      && github.event.pull_request.head.ref == 'right-size/shop'
    runs-on: self-hosted
    environment: production
    concurrency: right-size
    steps:
    - uses: actions/checkout@v5
      with:
        ref: ${{ github.event.review.commit_id }}
        fetch-depth: 0
    - env:
        CONFIG: ${{ secrets.KUBECONFIG }}
      run: |
        export KUBECONFIG=$RUNNER_TEMP/kubeconfig
        (umask 077 && printenv CONFIG >"$KUBECONFIG")
        .github/right-size.sh apply --verify --max-failed 1
