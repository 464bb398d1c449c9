//! Every command that reads a cluster, in a scene where the facts around its workload matter.

use kapr::sandbox::PROMETHEUS_SERVICE;

use crate::journeys::cluster::{deployment, web};
use crate::journeys::journey::Journey;

const SURROUNDINGS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {kapr.dev/min: requests.cpu=60m}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web, namespace: shop}, spec: {maxReplicas: 9,
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 40}}}]}}
---
{apiVersion: autoscaling.k8s.io/v1, kind: VerticalPodAutoscaler, metadata: {name: api, namespace: shop},
  spec: {targetRef: {apiVersion: apps/v1, kind: Deployment, name: api}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: sizes, namespace: shop}, spec: {limits: [{type: Container, min: {memory: 60Mi}}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web, namespace: shop},
  spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly, namespace: shop}, spec: {schedule: '0 3 * * *',
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: x}]}}}}}}";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scene {
    /// `web` has an HPA and a budget, and `api` has a VPA.
    Untouched,
    /// A run that lowers the CPU request of `web` waits for approval.
    Paused,
    /// That run has passed.
    Validated,
    /// A run has raised the memory limit of `web` instead.
    Raised,
    /// The first run has come from the checked-out branch.
    OnBranch,
    /// That branch is merged.
    Merged,
}

pub struct Row {
    pub scene: Scene,
    pub line: &'static str,
}

const fn row(scene: Scene, line: &'static str) -> Row {
    Row { scene, line }
}

pub const ROWS: &[Row] = &[
    row(Scene::Validated, "status -o json"),
    row(Scene::Validated, "status deploy/web -o json"),
    row(Scene::Validated, "status -A --verify --exit-code=all -o json"),
    row(Scene::Validated, "history deploy/web -o json"),
    row(Scene::Validated, "history -o json"),
    row(Scene::Validated, "denied deploy/web -o json"),
    row(Scene::Validated, "report -o json"),
    row(Scene::Validated, "report deploy/web --verify -o json"),
    row(Scene::Validated, "export deploy/web"),
    row(Scene::Validated, "inject -f web.yaml --proven"),
    row(Scene::Validated, "allow deploy/web"),
    row(Scene::Validated, "persist status -o json"),
    row(Scene::Validated, "persist policy deploy/web"),
    row(Scene::Validated, "adopt deploy/web --yes -o json"),
    row(Scene::Validated, "rollback deploy/web --yes -o json"),
    row(Scene::Validated, "evict deploy/web --mode api --yes -o json"),
    row(Scene::Validated, "evict deploy/api --surge --timeout 2m --yes -o json"),
    row(Scene::Validated, "evict --node node-1 --dry-run -o json"),
    row(Scene::Raised, "evict deploy/web --dry-run -o json"),
    row(Scene::Untouched, "check -o json"),
    row(Scene::Untouched, "recommend --history 2d -o json"),
    row(Scene::Untouched, "plan deploy/web --requests cpu=50m -o json"),
    row(Scene::Untouched, "job deploy/web --requests cpu=50m"),
    row(Scene::Untouched, "rollout deploy/api --requests cpu=200m --yes -o json"),
    row(Scene::Untouched, "rollout deploy/web --limits memory=100Mi --pause 0s --yes -o json"),
    row(Scene::Untouched, "rollout -l team=shop --requests cpu=200m --parallel 2 --yes -o json"),
    row(Scene::Untouched, "respond --name example.com/backup --exec true -o json"),
    row(Scene::Paused, "resume deploy/web --yes -o json"),
    row(Scene::Paused, "abort deploy/web --yes -o json"),
    row(Scene::OnBranch, "plan --from git -o json"),
    row(Scene::OnBranch, "commit -f shop.yaml --yes -o json"),
    row(Scene::OnBranch, "adopt -A --from git --require-canary --hold-timeout 20s --yes -o json -- ./deploy"),
    row(Scene::OnBranch, "rollback --from git --yes -o json"),
    row(Scene::Merged, "commit --revert HEAD --yes -o json"),
];

impl Scene {
    pub async fn build(self) -> Journey {
        let manifests = [web(), deployment("api", 1)];
        let has_clone = matches!(self, Self::OnBranch | Self::Merged);
        let mut journey =
            if has_clone { Journey::in_clone(&manifests).await } else { Journey::start(&manifests).await };
        journey.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
        journey.apply("The workloads get their surroundings.", SURROUNDINGS).await;

        let rollout = "rollout deploy/web --steps=1,100% --yes";
        match self {
            Self::Untouched => {}
            Self::Paused => journey.decline(&format!("{rollout} --requests=cpu=70m --pause=manual"), 9).await,
            Self::Validated => drop(journey.kapr(&format!("{rollout} --requests=cpu=70m --pause=0s"), 0).await),
            Self::Raised => drop(journey.kapr(&format!("{rollout} --limits=memory=900Mi"), 0).await),
            Self::OnBranch | Self::Merged => {
                journey.git("switch -c resize");
                journey.push_edit("cpu: 100m", "cpu: 70m");
                journey.recommend(&["web requests.memory=100Mi"]);
                journey.kapr(&format!("{rollout} --from git --pause=0s"), 0).await;
            }
        }

        if self == Self::Merged {
            journey.git("push origin HEAD:main");
            journey.git("switch -c revert");
        }
        journey
    }
}
