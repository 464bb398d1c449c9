//! The kubectl-style examples in each command's help. A test parses all of them.

pub(super) const ROLLOUT: &str = "Examples:
  # More CPU for the pods of a deployment: 10%, 25%, 50%, then all of them
  kubectl kapr rollout deployment/web -n shop --set requests.cpu=250m

  # One pod, then half of them, then all, with shorter pauses
  kubectl kapr rollout deployment/web --set app=requests.cpu=250m \\
      --steps 1,50%,100% --pause 10s

  # What a VerticalPodAutoscaler recommends, judged by CPU throttling
  kubectl kapr rollout deployment/web --from vpa/web --analyze cpu-throttling \\
      --prometheus-service monitoring/prometheus:9090

  # From a file, in a pipeline, with a line of JSON for each event
  kubectl kapr rollout -f web.yaml --yes -o json";

pub(super) const PLAN: &str = "Examples:
  # The verdict for each pod, the steps, and what could not be undone
  kubectl kapr plan deployment/web -n shop --set requests.cpu=250m

  # Is there anything to do? Exit code 10 says yes
  kubectl kapr plan -f web.yaml --exit-code";

pub(super) const JOB: &str = "Examples:
  # Let the cluster work through a report, ten workloads at a time
  kubectl kapr job -f krr.json --parallel 10 --max-failed 5% \\
      --image registry.example.com/kubectl-kapr:0.1.0 | kubectl apply -f -";

pub(super) const STATUS: &str = "Examples:
  # Where the run of a deployment stands, and what its pods have
  kubectl kapr status deployment/web -n shop

  # Go on looking until the run is over
  kubectl kapr status deployment/web -w

  # Every workload that has a record
  kubectl kapr status -A";

pub(super) const REPORT: &str = "Examples:
  # One page about the last run of a deployment, for a change ticket
  kubectl kapr report deployment/web -n shop > report.html

  # What all of them saved together, in money
  kubectl kapr report -A --cpu-price 25 --memory-price 3 --currency EUR \\
      > report.html

  # The same as text for a pull request
  kubectl kapr report deployment/web -n shop -o markdown";

pub(super) const ROLLBACK: &str = "Examples:
  # Put the pods back to what they had before the last run
  kubectl kapr rollback deployment/web -n shop";

pub(super) const ADOPT: &str = "Examples:
  # What the last run has proven, into the template; no pod is replaced
  kubectl kapr adopt deployment/web -n shop

  # Where the manifests come from git: hold both while Argo CD brings them
  kubectl kapr adopt deployment/web deployment/api -n shop \\
      -- argocd app sync shop

  # Hold it until somebody else has delivered the manifest
  kubectl kapr adopt deployment/web -n shop --hold --hold-timeout 5m";

pub(super) const EVICT: &str = "Examples:
  # Two pods, one after the other
  kubectl kapr evict pod/web-1 pod/web-2 -n shop

  # Who would be asked, and what stands in the way; deletes nothing
  kubectl kapr evict deployment/web --dry-run=server

  # Everything with a label, two at a time, for ten minutes at most
  kubectl kapr evict -l app=web --max-unavailable 2 --timeout 10m";

pub(super) const RESPOND: &str = "Examples:
  # Run a script for each pod that names this responder, before the pod goes
  kubectl kapr respond -n shop --name acme.io/backup --exec ./backup.sh

  # Ask a service instead, for all namespaces
  kubectl kapr respond -A --name acme.io/traffic --http https://drain.acme.io";

pub(super) const PERSIST: &str = "Examples:
  # Does the template have the values, and what keeps them?
  kubectl kapr persist status deployment/web -n shop

  # The policies as YAML, for somebody who may create them
  kubectl kapr persist policy deployment/web

  # Take them away again
  kubectl kapr persist clear deployment/web";

pub(super) const EXPORT: &str = "Examples:
  # What the last validated run proved, as a kustomize component
  kubectl kapr export deployment/web -n shop

  # As a patch for kubectl patch
  kubectl kapr export deployment/web --format strategic

  # Values for a chart, from a recommendation file; needs no cluster
  kubectl kapr export -f web.yaml --format helm-values \\
      --values-path app=web.resources";

pub(super) const COMMIT: &str = "Examples:
  # What the last run of a deployment proved, into the repository you are in
  kubectl kapr commit deployment/web -n shop

  # Everything that was proven, a commit for each workload; first as a diff
  kubectl kapr commit -A --repo ~/gitops --dry-run

  # For a chart: where its values are. The next time it is known
  kubectl kapr commit deployment/web --values-file web/values.yaml \\
      --values-path app=web.resources";

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::commands::{Cli, command};

    #[test]
    fn every_example_is_a_command_line() {
        let mut count = 0;
        for command in command().get_subcommands() {
            let Some(examples) = command.get_before_long_help() else { continue };
            let widest = examples.to_string().lines().map(str::len).max();
            assert!(widest <= Some(80), "{examples}");
            let joined = examples.to_string().replace("\\\n", " ");
            for line in joined.lines().map(str::trim).filter(|line| line.starts_with("kubectl ")) {
                let words = line.split(['|', '>']).next().unwrap_or_default().split_whitespace().skip(1);
                assert_eq!(words.clone().nth(1), Some(command.get_name()), "{line}");
                Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
                count += 1;
            }
        }
        assert!(count >= 16, "only {count} examples");
    }
}
