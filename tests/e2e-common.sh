# Sourced by .ci/clusters and tests/e2e-context.sh, after they have set `quick` and `more`: the groups of tests, and the image of `job`.

# nextest would run the union of that filter and ours.
if [[ " ${more[*]}" =~ \ (-E|--filter) ]]; then
  echo "$0: select tests by a part of their name, not with -E" >&2
  exit 2
fi

# Each test has its Kubernetes version in its name. These groups select by other requirements.
exclusive='test(/^e2e::(kills|outage|capacity|evict::controllers)::/)'
metrics='(test(/^e2e::analysis::/) or test(/^contract::prometheus/))'
# These do not disturb each other. .config/nextest.toml still runs the capacity tests one at a time.
overlapping='test(/^e2e::(capacity::|outage::a_prometheus_outage)/)'
every_version='test(/^auth_and_rbac::/)'
# These are also ignored, because they need kubectl, but they need no cluster. .ci/run has a stage for them.
scope='not test(/^(kubeconfigs|binary)::/)'
if $quick; then
  scope='test(/^(contract|auth_and_rbac)::/)
    or test(/^e2e::(evict::budget|operator_owned|recommenders|rejections|respond|startup|usage|usage_rules)::/)
    or test(/^e2e::rollout::(kinds|restarts|steps)::/)
    or test(/^e2e::rollout::interruptions::(interrupted_and_resumed|killed_in_a_step_and_resumed)::case_1/)
    or test(/^e2e::(adopt::a_template_is_adopted|persist::new_pods_get_the_values).*Deployment/)
    or test(/^e2e::(permissions::rbac_yaml|preflight::a_quota|analysis::(a_lowered_limit|a_raised_limit))/)'
fi

# build_image FOLDER: from the binary that the tests use. `cargo build` would rebuild most dependencies, with other features.
build_image() {
  local arch=amd64
  [ "$(uname -m)" != aarch64 ] || arch=arm64
  strip -o "$1/kubectl-kapr" target/debug/kubectl-kapr
  KAPR_E2E_IMAGE=$(release/image e2e "$1" "$arch=$1/kubectl-kapr")
  export KAPR_E2E_IMAGE
}
