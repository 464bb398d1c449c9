//! The table of responses, from the facts of each hazard. The write takes a memory limit from 900Mi to 400Mi.

use rstest::rstest;
use serde_json::json;

use super::Response::{KeepValue, LeavePod, Refuse, RollBack, Stop, Warn};
use super::*;
use crate::core::analysis::evaluators::{cpu_throttling, memory_headroom};
use crate::core::model::pod::ContainerTermination;
use crate::core::model::team_settings::Holder;
use crate::core::model::workload::hpa::UtilizationTarget;
use crate::core::preflight::next_pod::Object;
use crate::core::preflight::runtime::{ConfigMaps, heaps_at_next_start};
use crate::core::record::journal::{Append, Confirmed, Entry, Judgement, Nature, Record, RunStarted};
use crate::core::record::run::cause::Cause;
use crate::core::record::startup::StartupFailure;
use crate::core::testing::{self, containers};

const HIGH: &str = "requests.cpu=200m,limits.cpu=1,requests.memory=900Mi,limits.memory=900Mi";
const HOTFIX: &str = "requests.cpu=200m,limits.cpu=1,requests.memory=900Mi,limits.memory=1500Mi";
const LOW: &str = "limits.memory=400Mi";
const MIB: u64 = 1 << 20;
const CONFIRMED_AT: Timestamp = Timestamp::constant(1000, 0);

/// The columns of the table.
const PATHS: [WritePath; 9] = [
    WritePath::Start,
    WritePath::Continue,
    WritePath::Persist,
    WritePath::Undo { returns_to_run: false },
    WritePath::Undo { returns_to_run: true },
    WritePath::DeployUndo { returns_to_run: false },
    WritePath::DeployUndo { returns_to_run: true },
    WritePath::AutomaticRollback,
    WritePath::Output,
];

struct Scene {
    values: ContainerResources,
    workload: WorkloadView,
    pod: PodView,
    confirmed: Option<Confirmed>,
    denied: BTreeMap<String, Denial>,
    readings: Readings,
    judgement: Judgement,
    now: Timestamp,
}

fn app(values: &str) -> ContainerResources {
    containers(&[("app", values)])
}

impl Scene {
    /// The run was confirmed with a heap of 200Mi.
    fn new() -> Self {
        let heaps = [("app".to_owned(), 200 * MIB)].into();
        Self {
            values: app(LOW),
            workload: testing::workload(HIGH),
            pod: testing::pod(&[("app", HIGH)]),
            confirmed: Some(Confirmed {
                at: CONFIRMED_AT,
                template: app(HIGH),
                pods: app(HIGH),
                heaps,
                last_kill: None,
            }),
            denied: BTreeMap::new(),
            readings: Readings::default(),
            judgement: Judgement { nature: Nature::Decrease, ..Judgement::default() },
            now: Timestamp::constant(1200, 0),
        }
    }

    fn writing(self, values: &str) -> Self {
        Self { values: app(values), ..self }
    }

    fn of_older_record(self) -> Self {
        Self { confirmed: None, judgement: Judgement::default(), ..self }
    }

    fn with_heap(mut self, variable: &str, option: &str) -> Self {
        let template = json!({"spec": {"containers": [{"name": "app", "env": [{"name": variable, "value": option}]}]}});
        self.readings.heaps = heaps_at_next_start(&template, &ConfigMaps::new(), &self.values);
        self
    }

    fn with_grown_heap(self) -> Self {
        self.with_heap("JAVA_TOOL_OPTIONS", "-Xmx600m")
    }

    fn with_kill(mut self, second: i64) -> Self {
        let finished_at = Some(Timestamp::constant(second, 0));
        let container = self.pod.containers.get_mut("app").unwrap();
        container.restart_count = 1;
        container.previous_termination =
            Some(ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, started_at: None, finished_at });

        if let Some(confirmed) = self.confirmed.as_mut().filter(|_| finished_at < Some(CONFIRMED_AT)) {
            confirmed.last_kill = finished_at;
        }
        self
    }

    fn with_denial(mut self, target: &str, cause: Cause) -> Self {
        let denial = Denial { run: 4, at: CONFIRMED_AT, by: "ann@desk".into(), cause, target: app(target) };
        self.denied.insert("b".repeat(64), denial);
        self
    }

    fn with_raised_template(self) -> Self {
        Self { workload: testing::workload(HOTFIX), ..self }
    }

    fn with_raised_pod(mut self) -> Self {
        self.pod = testing::pod(&[("app", HOTFIX)]);
        self.pod.resized_at = Some(Timestamp::constant(1100, 0));
        testing::mark_resized_by_hand(&mut self.pod, ResourceKey::LimitsMemory);
        self
    }

    fn with_objection(mut self, objection: AdmissionObjection) -> Self {
        self.readings.objections.push(Objection { values: self.values.clone(), objection });
        self
    }

    fn with_usage(mut self) -> Self {
        let usage = testing::parse_resources("requests.cpu=700m,requests.memory=555Mi").requests;
        self.readings.usage.add("app", "web-0", usage);
        self
    }

    /// In mebibytes, with and without page cache.
    fn with_peak(mut self, working_set: u64, uncached: u64) -> Self {
        let [working_sets, uncached] = [working_set, uncached].map(|amount| [("web-0".into(), amount * MIB)].into());
        self.readings.history.insert("app".to_owned(), Extremes { working_sets, uncached, ..Extremes::default() });
        self
    }

    fn with_kill_in_history(mut self, limit: u64) -> Self {
        self.readings.history.entry("app".to_owned()).or_default().killed_limit = Some(limit * MIB);
        self
    }

    /// One pod runs at this percentage of its request, and the target is 80%.
    fn with_hpa(mut self, current_percent: Option<u64>) -> Self {
        let target = UtilizationTarget { key: ResourceKey::RequestsCpu, container: None, percent: 80, current_percent };
        let hpa = Hpa { targets: vec![target], replicas: 1, min_replicas: 1, max_replicas: 20, ..Hpa::default() };
        self.readings.hpas.push(hpa);
        self
    }

    fn a_week_later(self) -> Self {
        Self { now: Timestamp::constant(1200 + 7 * 24 * 3600, 0), ..self }
    }

    /// The run was started with `--force` for the hazards that the scene has so far.
    fn forced(mut self) -> Self {
        let mut found = self.hazards();
        found.iter_mut().for_each(Hazard::force);
        self.judgement.overrides = overrides(&found, CONFIRMED_AT);
        self
    }

    fn with_minimum(mut self) -> Self {
        self.readings.annotations =
            Some(testing::annotations(Holder::Workload, &[("kapr.dev/min", "limits.memory=700Mi")]));
        self
    }

    fn with_unread_fact(mut self) -> Self {
        self.readings.not_checked.push("heap settings are not checked".to_owned());
        self
    }

    fn write(&self) -> Write {
        Write::new(&self.values, [&self.pod], std::slice::from_ref(&self.workload.template))
    }

    fn hazards(&self) -> Vec<Hazard> {
        let confirmed = self.confirmed.clone();
        let (target, judgement) = (self.values.clone(), self.judgement.clone());
        let started = RunStarted { target, template: app(HIGH), confirmed, judgement, ..testing::run_started() };
        let append = Append::new(CONFIRMED_AT, String::new(), vec![Entry::RunStarted(Box::new(started))]);
        let record = Record::default().append(append).unwrap();
        let now = self.now;

        let mut seen = Seen::at_confirmation(record.run.as_ref().unwrap());
        seen.amounts.pods = app(HIGH);
        let facts = Facts {
            workload: &self.workload,
            pods: &[&self.pod],
            runs: &record.summaries(now),
            denied: &self.denied,
            seen: Some(&seen),
            rechecked: &[],
            readings: &self.readings,
            now,
        };
        hazards(&self.write(), &facts)
    }
}

fn crashed(container: &str, message: &str) -> Cause {
    Cause::Unhealthy {
        pod: "web-0".into(),
        container: container.into(),
        message: message.into(),
        oom_killed: message.is_empty(),
    }
}

fn killed() -> Cause {
    crashed("app", "")
}

fn killed_at_startup() -> Cause {
    Cause::StartupFailed(StartupFailure {
        pod: "web-0".into(),
        container: "app".into(),
        message: String::new(),
        oom_killed: true,
    })
}

fn analysis(evaluator: &str, killed: &[&str], message: &str) -> Cause {
    let oom_containers = killed.iter().copied().map(Box::from).collect();
    Cause::Analysis {
        evaluator: evaluator.into(),
        message: message.into(),
        query: String::new(),
        seen: Vec::new(),
        oom_containers,
    }
}

fn throttled() -> Cause {
    analysis(cpu_throttling::NAME, &[], "")
}

fn rejected() -> AdmissionObjection {
    AdmissionObjection::Rejected { object: Object::Pod, reason: "below the minimum".to_owned() }
}

fn changed() -> AdmissionObjection {
    AdmissionObjection::Changed { object: Object::Pod, values: app(HIGH) }
}

const ONLY_WARNINGS: [Response; 9] = [Warn; 9];
const ONLY_TO_RUN: [Response; 9] = [Warn, Warn, Warn, Warn, Refuse, Warn, Refuse, Warn, Warn];
const KNOWN_HARM: [Response; 9] = [Refuse, RollBack, Refuse, Warn, Warn, Warn, Warn, Warn, Warn];
const EARLIER_KILL: [Response; 9] = [Refuse, Warn, Refuse, Warn, Warn, Warn, Warn, Warn, Warn];
const BLAMED: [Response; 9] = [Refuse, Warn, Refuse, Warn, Refuse, Warn, Refuse, Warn, Warn];

#[rstest]
#[case::grown_heap(Scene::new().with_grown_heap(), [Refuse, RollBack, Refuse, KeepValue, KeepValue, Refuse, Refuse, Warn, Warn])]
#[case::grown_heap_beside_an_increase(
    Scene::new().writing("limits.memory=400Mi,requests.cpu=1").with_grown_heap(),
    [Refuse, RollBack, Refuse, KeepValue, KeepValue, Warn, Warn, Warn, Warn]
)]
#[case::heap_and_an_older_record(Scene::new().with_grown_heap().of_older_record(), [Refuse, Warn, Warn, Warn, Warn, Warn, Warn, Warn, Warn])]
#[case::tight_heap(Scene::new().with_heap("JAVA_TOOL_OPTIONS", "-Xmx390m"), ONLY_WARNINGS)]
#[case::heap_that_may_not_be_in_effect(Scene::new().with_heap("JAVA_OPTS", "-Xmx600m"), ONLY_WARNINGS)]
#[case::heap_that_fills_the_limit(Scene::new().with_heap("JAVA_TOOL_OPTIONS", "-Xmx400m"), KNOWN_HARM)]
#[case::heap_that_follows_the_limit(Scene::new().with_heap("JAVA_TOOL_OPTIONS", "-XX:MaxRAMPercentage=100"), ONLY_WARNINGS)]
#[case::new_kill(Scene::new().with_kill(1100), KNOWN_HARM)]
#[case::older_kill(Scene::new().with_kill(900), EARLIER_KILL)]
#[case::kill_before_last_week(Scene::new().with_kill(900).a_week_later(), ONLY_WARNINGS)]
#[case::kill_in_the_history(Scene::new().with_kill_in_history(450), KNOWN_HARM)]
#[case::kill_at_the_same_limit(Scene::new().with_kill_in_history(400), EARLIER_KILL)]
#[case::kill_and_an_older_record(Scene::new().of_older_record().with_kill(1100), ONLY_WARNINGS)]
#[case::below_a_denied_limit(
    Scene::new().with_denial("limits.memory=450Mi", killed()).a_week_later(),
    [Refuse, Warn, Refuse, Warn, Warn, Warn, Warn, Warn, Warn]
)]
#[case::denied_beside_an_unchanged_value(
    Scene::new().writing("limits.cpu=300m").with_denial("limits.cpu=300m,requests.cpu=200m", throttled()),
    BLAMED
)]
#[case::denied_although_forced(Scene::new().writing("limits.cpu=300m").with_denial("limits.cpu=300m", throttled()).forced(), BLAMED)]
#[case::raised_template(Scene::new().with_raised_template(), [Warn, Stop, Stop, Warn, Warn, Warn, Warn, Warn, Warn])]
#[case::raised_template_and_an_older_record(
    Scene::new().with_raised_template().of_older_record(),
    [Warn, Stop, Stop, Warn, Warn, Warn, Warn, Warn, Warn]
)]
#[case::raised_pod(Scene::new().with_raised_pod(), [Warn, LeavePod, Warn, Warn, Warn, Warn, Warn, Warn, Warn])]
#[case::raised_pod_and_an_older_record(Scene::new().with_raised_pod().of_older_record(), ONLY_WARNINGS)]
#[case::rejected(Scene::new().with_objection(rejected()), [Warn, Warn, Warn, KeepValue, KeepValue, Refuse, Refuse, Warn, Warn])]
#[case::changed_by_admission(Scene::new().with_objection(changed()), ONLY_WARNINGS)]
#[case::killed_beside_other_values(Scene::new().with_denial("limits.memory=400Mi,requests.cpu=100m", killed()).a_week_later(), BLAMED)]
#[case::throttled_beside_other_values(
    Scene::new().writing("limits.cpu=300m").with_denial("limits.cpu=300m,limits.memory=400Mi", throttled()),
    BLAMED
)]
#[case::failed_beside_an_increase(Scene::new().writing("limits.memory=400Mi,requests.cpu=1").with_denial(LOW, killed()).a_week_later(), ONLY_TO_RUN)]
#[case::failed_for_another_reason(Scene::new().with_denial(LOW, throttled()), ONLY_TO_RUN)]
#[case::crashed_together_with_another_value(
    Scene::new().with_denial("limits.memory=400Mi,requests.cpu=100m", crashed("app", "exited with code 1")),
    ONLY_TO_RUN
)]
#[case::forced_kill(Scene::new().with_kill(900).forced(), ONLY_WARNINGS)]
#[case::kill_after_force(Scene::new().with_kill(900).forced().with_kill(1100), KNOWN_HARM)]
#[case::higher_peak_after_force(Scene::new().with_peak(450, 450).forced().with_peak(800, 800), KNOWN_HARM)]
#[case::forced_minimum(Scene::new().with_minimum().forced(), ONLY_WARNINGS)]
#[case::forced_pods(Scene::new().writing("requests.cpu=50m").with_hpa(Some(80)).forced(), ONLY_WARNINGS)]
#[case::not_checked(Scene::new().with_unread_fact(), ONLY_WARNINGS)]
fn each_hazard_has_one_response_on_each_path(#[case] scene: Scene, #[case] expected: [Response; 9]) {
    let found = scene.hazards();

    let [hazard] = &found[..] else { panic!("expected one hazard: {found:#?}") };
    assert_eq!(PATHS.map(|path| hazard.response(path)), expected);

    // The gate of a merge finds a hotfix by comparing with git.
    let of_persist = hazard.response(WritePath::Persist);
    assert_eq!(hazard.response(WritePath::Merge), if of_persist == Stop { Warn } else { of_persist });
}

#[rstest]
#[case::nothing_holds(Scene::new())]
#[case::heap_fits(Scene::new().with_heap("JAVA_TOOL_OPTIONS", "-Xmx200m"))]
#[case::peak_fits(Scene::new().with_peak(400, 400))]
#[case::peak_that_is_page_cache(Scene::new().with_peak(555, 100))]
#[case::above_a_killed_limit(Scene::new().with_kill_in_history(399))]
#[case::no_added_pod(Scene::new().writing("requests.cpu=50m").with_hpa(Some(20)))]
#[case::unknown_load(Scene::new().writing("requests.cpu=50m").with_hpa(None))]
#[case::above_a_denied_amount(Scene::new().writing("limits.cpu=301m").with_denial("limits.cpu=300m", throttled()))]
#[case::an_increase(Scene::new().writing("limits.memory=1Gi").with_kill(1100).with_minimum().with_unread_fact())]
#[case::raised_to_less_than_the_new_value(Scene::new().writing("limits.memory=2Gi").with_raised_template().with_raised_pod())]
#[case::another_value_was_raised(Scene::new().writing("requests.cpu=100m").with_raised_template().with_raised_pod())]
#[case::the_failure_points_at_another_value(Scene::new().with_denial("limits.cpu=300m,limits.memory=400Mi", throttled()))]
fn a_harmless_write_has_no_hazard(#[case] scene: Scene) {
    assert_eq!(scene.hazards(), []);
}

#[rstest]
#[case::container(crashed("app", "OOMKilled"), 450, true)]
#[case::startup_check(killed_at_startup(), 450, true)]
#[case::child_process(analysis(memory_headroom::NAME, &["app"], ""), 450, true)]
#[case::older_record(analysis(memory_headroom::NAME, &[], "container app: 1 process was OOM-killed"), 450, true)]
#[case::at_a_lower_limit(killed(), 399, false)]
#[case::other_container(crashed("log", "OOMKilled"), 450, false)]
#[case::other_crash(crashed("app", "exited with code 1"), 450, false)]
fn a_kill_in_a_denied_run_speaks_against_lower_limits(
    #[case] cause: Cause,
    #[case] limit: u64,
    #[case] is_named: bool,
) {
    let found = Scene::new().with_denial(&format!("limits.memory={limit}Mi"), cause).hazards();

    let kills = found.into_iter().map(|hazard| hazard.evidence).filter(|one| !matches!(one, Evidence::Failed { .. }));
    let expected = is_named.then_some(Evidence::KilledInRun { run: 4, limit: limit * MIB, at: CONFIRMED_AT });
    assert_eq!(kills.collect::<Vec<_>>(), Vec::from_iter(expected));
}

#[rstest]
#[case::burstable(HIGH, &[ResourceKey::LimitsMemory])]
#[case::guaranteed("limits.cpu=1,requests.cpu=1,requests.memory=900Mi,limits.memory=900Mi", &[ResourceKey::LimitsMemory, ResourceKey::RequestsMemory])]
fn only_a_guaranteed_pod_keeps_its_request_with_its_limit(#[case] pod: &str, #[case] expected: &[ResourceKey]) {
    let scene = Scene::new().writing("requests.memory=400Mi,limits.memory=400Mi").with_grown_heap();
    let scene = Scene { pod: testing::pod(&[("app", pod)]), ..scene };

    let kept = kept_values(&scene.hazards(), WritePath::Undo { returns_to_run: false }, &scene.write(), &[&scene.pod]);

    assert_eq!(kept.iter().map(|kept| kept.slot.key).collect::<Vec<_>>(), expected);
}

#[rstest]
#[case::still_rising(700, Warn)]
#[case::far_higher(1200, Refuse)]
fn a_forced_usage_covers_only_a_similar_peak(#[case] peak: u64, #[case] expected: Response) {
    let found = Scene::new().with_usage().forced().with_peak(peak, peak).hazards();

    assert_eq!(found.last().unwrap().response(WritePath::Persist), expected);
}
