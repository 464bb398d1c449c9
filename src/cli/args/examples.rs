//! The kubectl-style examples in each command's help. A test parses all of them.

pub(crate) const ROLLOUT: &str = "Examples:
  # More CPU for the pods of a deployment: 10%, 25%, 50%, then all of them
  kubectl kapr rollout deployment/web -n shop --set requests.cpu=250m

  # Every workload in a file, with every check that is possible
  kubectl kapr rollout -f shop.yaml --verify

  # The values that the checked-out pull request changes, in all namespaces
  kubectl kapr rollout -A --from git --verify --keep-going

  # The recommendation of each labelled workload's own VPA
  kubectl kapr rollout -l tier=web --from vpa

  # With the flags of `kubectl set resources`, approving each step
  kubectl kapr rollout deployment/web -c app --requests=cpu=250m --pause manual

  # One pod, then half of them, then all, with shorter pauses
  kubectl kapr rollout deployment/web --set app=requests.cpu=250m \\
      --steps 1,50%,100% --pause 10s

  # From a file, in a pipeline, with one JSON event per line
  kubectl kapr rollout -f web.yaml --yes -o json";

pub(crate) const PLAN: &str = "Examples:
  # Show each pod's verdict, the steps, and any irreversible changes
  kubectl kapr plan deployment/web -n shop --set requests.cpu=250m

  # Exit with 10 if there are changes to make
  kubectl kapr plan -f web.yaml --exit-code

  # Check a pull request
  kubectl kapr plan -n shop --from git --exit-code";

pub(crate) const RECOMMEND: &str = "Examples:
  # Recommend values for every workload in a namespace, largest saving first
  kubectl kapr recommend -n shop

  # Show the usage of one workload, and the reason for each value
  kubectl kapr recommend deployment/web -n shop

  # Only Deployments, in all namespaces, with the monthly saving
  kubectl kapr recommend deployments -A --cpu-price 25 --currency EUR

  # Save the recommendations for `kubectl kapr rollout -f shop.yaml`
  kubectl kapr recommend -n shop -o yaml > shop.yaml";

pub(crate) const JOB: &str = "Examples:
  # Roll out a report from inside the cluster, ten workloads at a time
  kubectl kapr job -f krr.json --parallel 10 --max-failed 5% \\
      --image registry.example.com/kubectl-kapr:0.12.0 | kubectl apply -f -";

pub(crate) const STATUS: &str = "Examples:
  # Show a deployment's run and the resources of its pods
  kubectl kapr status deployment/web -n shop

  # Watch until the run ends
  kubectl kapr status deployment/web -w

  # List every workload with its usage, those in trouble first
  kubectl kapr status -A

  # Check days later whether lowered values have been enough
  kubectl kapr status -n shop --verify --exit-code";

pub(crate) const REPORT: &str = "Examples:
  # Write an HTML report of a deployment's last run
  kubectl kapr report deployment/web -n shop > report.html

  # Report the cost savings of all workloads
  kubectl kapr report -A --cpu-price 25 --memory-price 3 --currency EUR \\
      > report.html

  # Add charts of usage since the runs, and their verdicts
  kubectl kapr report -n shop --verify > report.html

  # Write Markdown for a pull request
  kubectl kapr report deployment/web -n shop -o markdown";

pub(crate) const ROLLBACK: &str = "Examples:
  # Restore the values that the pods had before the last run
  kubectl kapr rollback deployment/web -n shop";

pub(crate) const ADOPT: &str = "Examples:
  # Write the validated values to the template without replacing pods
  kubectl kapr adopt deployment/web -n shop

  # With GitOps: pause pod replacement while Argo CD syncs both workloads
  kubectl kapr adopt deployment/web deployment/api -n shop \\
      -- argocd app sync shop

  # Merge the checked-out pull request once its values are validated
  kubectl kapr adopt -n shop --from git -- gh pr merge --squash \\
      --match-head-commit \"$(git rev-parse HEAD)\"

  # The same workloads and clusters as the rollout before it
  kubectl kapr adopt -f recommendations/ --contexts eu,us

  # Pause pod replacement until another tool applies the manifest
  kubectl kapr adopt deployment/web -n shop --hold --hold-timeout 5m";

pub(crate) const EVICT: &str = "Examples:
  # Evict two pods, one at a time
  kubectl kapr evict pod/web-1 pod/web-2 -n shop

  # Empty a cordoned node, without downtime for single replicas
  kubectl kapr evict --node node-7

  # Show the responders and blockers without evicting anything
  kubectl kapr evict deployment/web --dry-run=server

  # Evict pods by label, two at a time, for at most ten minutes
  kubectl kapr evict -l app=web --max-unavailable 2 --timeout 10m";

pub(crate) const RESPOND: &str = "Examples:
  # Run a script before the eviction of each pod that names this responder
  kubectl kapr respond -n shop --name acme.io/backup --exec ./backup.sh

  # Call an HTTP endpoint instead, in all namespaces
  kubectl kapr respond -A --name acme.io/traffic --http https://drain.acme.io";

pub(crate) const PERSIST: &str = "Examples:
  # Show whether and how the values are persisted
  kubectl kapr persist status deployment/web -n shop

  # Print the policies as YAML, for an administrator to apply
  kubectl kapr persist policy deployment/web

  # Remove the policies
  kubectl kapr persist clear deployment/web";

pub(crate) const EXPORT: &str = "Examples:
  # Export the last validated values as a kustomize component
  kubectl kapr export deployment/web -n shop

  # As a patch for kubectl patch
  kubectl kapr export deployment/web --format strategic

  # Values for a chart, from a recommendation file; needs no cluster
  kubectl kapr export -f web.yaml --format helm-values \\
      --values-path app=web.resources";

pub(crate) const COMMIT: &str = "Examples:
  # Commit a deployment's validated values to the current repository
  kubectl kapr commit deployment/web -n shop

  # Commit recommended values on a branch, for a pull request before the rollout
  kubectl kapr commit -f shop.yaml

  # On a new branch, restore the values from before a merge
  kubectl kapr commit -n shop --revert 4f2a9c1

  # Preview the changes for all validated workloads as a diff
  kubectl kapr commit -A --repo ~/gitops --dry-run

  # In CI, refuse any edit that cannot be verified by rendering
  kubectl kapr commit -n shop --strict --yes

  # Declare a release whose owner cannot be read; saved in .kapr.yaml
  kubectl kapr commit -f shop.yaml --chart charts/shop \\
      --values-file env/common.yaml --values-file env/prod.yaml";

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::commands::{Cli, command};

    #[test]
    fn every_example_parses_and_fits_80_columns() {
        let mut count = 0;
        for command in command().get_subcommands() {
            let Some(examples) = command.get_before_long_help() else { continue };
            let widest = examples.to_string().lines().map(str::len).max();
            assert!(widest <= Some(80), "{examples}");
            let joined = examples.to_string().replace("\\\n", " ").replace(" `\n", " ");
            for line in joined.lines().map(str::trim).filter(|line| line.starts_with("kubectl ")) {
                // Drops any pipe or redirection, and the leading `kubectl`: `kapr` then acts as the program name.
                let words = line.split(['|', '>']).next().unwrap_or_default().split_whitespace().skip(1);
                assert_eq!(words.clone().nth(1), Some(command.get_name()), "{line}");
                Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
                count += 1;
            }
        }
        // Guards against a loop that finds no examples.
        assert!(count >= 16, "only {count} examples");
    }
}
