//! The contract suite: the Kubernetes behavior that kapr relies on, tested against the sandbox and against real
//! clusters. A difference is a bug in the sandbox. The table below lists the cases by module, under the Kubernetes
//! versions on which they run. A case never skips itself.

mod cluster;
mod driven;
mod eviction;
mod faults;
mod lifecycle;
mod metrics;
mod objects;
mod persistence;
mod refusals;
mod resizes;
mod templates;

/// Generates `CASE::sandbox::VERSION` and `CASE::real::VERSION` for each case.
macro_rules! contract {
    ($(sandbox $sandbox:tt real $real:tt { $($module:ident: $($case:ident),+;)+ })+) => {
        $($($(contract!(@case $module $case $sandbox $real);)+)+)+
    };
    (@case $module:ident $case:ident [$($sandbox:ident),*] [$($real:ident),*]) => {
        #[expect(non_snake_case, reason = "tests/e2e-context.sh selects tests by the version in their name")]
        mod $case {
            mod sandbox {
                $(#[tokio::test(start_paused = true)]
                async fn $sandbox() {
                    let (version, case) = (kapr::sandbox::Version::$sandbox, crate::contract::$module::$case);
                    crate::contract::cluster::on_sandbox(version, stringify!($case), case).await;
                })*
            }
            mod real {
                $(#[tokio::test]
                #[ignore = "needs a cluster: tests/cluster test"]
                async fn $real() {
                    let (version, case) = (kapr::sandbox::Version::$real, crate::contract::$module::$case);
                    crate::contract::cluster::on_real(version, stringify!($case), case).await;
                })*
            }
        }
    };
}

contract! {
    sandbox [V1_34, V1_37, V1_38] real [V1_34, V1_37, V1_38] {
        refusals: refused_by_validation, refused_by_the_main_endpoint, refused_patches, node_capacity, limit_range,
            quota, wrong_uid, order_of_containers, stale_version;
        resizes: status_order, no_change, dry_run, deferred_until_capacity_is_free, restart_container, sidecar, adds_a_limit,
            pod_level_resources, events, managed_fields;
        faults: memory_limit_below_usage;
        objects: config_map_compare_and_swap, lease_conflict, pagination, watch_from_a_version, watch_with_a_selector,
            selectors, deployment_generations, delete_preconditions, delete_with_a_body_ignores_the_query,
            metadata_only, aggregated_discovery, access_review, not_found_errors, stateful_set_reuses_pod_names;
        persistence: a_template_update_gets_the_values, an_undo_by_hand_wins, a_template_does_not_default_requests;
        templates: a_deployment_matches_replica_sets_by_template, a_stateful_set_matches_pods_by_revision_label,
            a_daemon_set_matches_pods_by_revision_label, a_daemon_set_keeps_the_pods_of_a_prepared_revision;
        eviction: budget_allows_none, uid_precondition, dry_run_of_an_eviction, budget_counts_down, budget_selectors,
            budgets_block_an_unready_pod;
        lifecycle: lifecycle_discovery;
    }
    // Mutating admission policies require 1.36.
    sandbox [V1_37, V1_38] real [V1_37, V1_38] { persistence: new_pods_get_the_values; }
    // These need the lifecycle API without its controllers. A real 1.38 always runs them.
    sandbox [V1_37, V1_38] real [V1_37] {
        lifecycle: eviction_requests, first_status_of_an_eviction, reports_of_a_responder, responder_state_transitions,
            field_managers, evictions_are_garbage_collected;
        driven: a_plain_pod, order_of_responders, a_responder_deletes_the_pod, backoff_while_a_budget_blocks,
            all_responders_decline, requesters_come_and_go, requested_again_after_a_withdrawal, deleted_request,
            manually_created_evictions, many_requesters, a_reused_pod_name;
    }
    sandbox [V1_34, V1_37, V1_38] real [V1_34, V1_38] {
        metrics: prometheus_errors, prometheus_counters, prometheus_over_a_resize, prometheus_after_a_restart;
    }
    // Takes an hour in real time.
    sandbox [V1_37, V1_38] real [] { driven: silent_responders_are_interrupted; }
    // Needs a forced compaction.
    sandbox [V1_34, V1_37, V1_38] real [] { faults: watch_too_old; }
    // The sandbox has no containers that exit by themselves, and no port-forward.
    sandbox [] real [V1_37] { driven: a_pod_that_terminates_by_itself; }
    sandbox [] real [V1_34, V1_38] { metrics: prometheus_through_a_port_forward; }
}
