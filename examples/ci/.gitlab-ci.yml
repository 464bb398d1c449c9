# Add this to your .gitlab-ci.yml, and copy right-size.sh, gitlab.sh and install-tools.sh to .gitlab/.
# docs/guides/ci.md in kapr's repository lists the variables and schedules that the jobs need.
#
# Every job runs on the default branch, so the secrets can be protected. In the merge request's own pipeline, `apply` would
# also block its own merge under "Pipelines must succeed".
.right-size:
  image: debian:stable-slim
  # Add it to your `stages`, or name one of those. GitLab runs no pipeline that has only .pre or .post.
  stage: right-size
  needs: []
  variables:
    # For several namespaces in one merge request, set GROUP_NAME and GROUP_NAMESPACES instead.
    NAMESPACE: shop
    GROUP_NAME: ""
    HOLD_TIMEOUT: 10m
    CHECK_TIMEOUT: 30m
    # For the text of the merge request: the flags of `apply` below, and perhaps --cpu-price and --memory-price.
    PLAN_FLAGS: --verify
    FORGE_FILE: /opt/right-size/gitlab.sh
    GIT_DEPTH: "0"
    GIT_STRATEGY: clone
    GIT_AUTHOR_NAME: right-size
    GIT_AUTHOR_EMAIL: right-size@example.com
    GIT_COMMITTER_NAME: right-size
    GIT_COMMITTER_EMAIL: right-size@example.com
  before_script:
  # A copy, so that the scripts stay those of the default branch.
  - cp -r .gitlab /opt/right-size
  - /opt/right-size/install-tools.sh /usr/local/bin git jq kubectl helm kubectl-kapr
  # git reads the token from the environment, so it is in no URL or file.
  - git remote set-url origin "${CI_PROJECT_URL%%://*}://oauth2@${CI_PROJECT_URL#*://}.git"
  - git config --add credential.helper ''
  - git config --add credential.helper '!f() { echo "password=$GITLAB_TOKEN"; }; f'

right-size-propose:
  extends: .right-size
  rules:
  - if: $RIGHT_SIZE == "propose" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: {name: propose, action: access}
  resource_group: right-size/$NAMESPACE$GROUP_NAME
  script:
  - /opt/right-size/right-size.sh propose

right-size-apply:
  extends: .right-size
  rules:
  - if: $RIGHT_SIZE == "apply" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: {name: production, action: access}
  resource_group: right-size/$NAMESPACE$GROUP_NAME
  timeout: 6h
  script:
  - git fetch origin "right-size/${GROUP_NAME:-$NAMESPACE}"
  - git switch --detach "${COMMIT:?set COMMIT to the approved commit}"
  - /opt/right-size/right-size.sh apply --verify --keep-going

right-size-undo:
  extends: .right-size
  rules:
  - if: $RIGHT_SIZE == "undo" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: {name: production, action: access}
  resource_group: right-size/$NAMESPACE$GROUP_NAME
  script:
  - /opt/right-size/right-size.sh undo

right-size-verify:
  extends: .right-size
  rules:
  - if: $RIGHT_SIZE == "verify" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: {name: propose, action: access}
  script:
  - /opt/right-size/right-size.sh verify
