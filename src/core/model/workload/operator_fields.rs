//! The fields of custom resources from which known operators take the resources of a container.
//!
//! They were checked against the published CRDs of these releases.
//!
//! | operator, and the release whose CRDs were checked | kind | field below `spec` |
//! |---|---|---|
//! | CloudNativePG 1.30 | Cluster | `resources` |
//! | | Pooler | container `pgbouncer` in `template` |
//! | Prometheus Operator 0.93 | Prometheus, `PrometheusAgent`, Alertmanager, `ThanosRuler` | the main container's entry in `containers` if it has resources, or else `resources` |
//! | Strimzi 1.2 | `KafkaNodePool`, `KafkaConnect`, `KafkaMirrorMaker2`, `KafkaBridge` | `resources` |
//! | | Kafka | `resources` of `entityOperator.topicOperator`, `entityOperator.userOperator`, `cruiseControl` or `kafkaExporter`; before `v1`, also of `kafka` |
//! | ECK 3.5 | Elasticsearch | `resources` of the node set if it is set, or else container `elasticsearch` in its `podTemplate` |
//! | | Kibana | `resources` if it is set, or else container `kibana` in `podTemplate` |
//! | OpenKruise, not checked | `CloneSet`, StatefulSet, DaemonSet, `BroadcastJob` | the container in `template` |

use crate::core::model::workload::WorkloadRef;

/// A container of a workload that a custom resource configures.
#[derive(Clone, Copy)]
pub(crate) struct OperatedContainer<'a> {
    pub owner: &'a WorkloadRef,
    /// The name of the workload.
    pub workload: &'a str,
    pub name: &'a str,
}

/// One step on the way to a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step<'a> {
    Key(&'a str),
    /// The item of a list that has this name.
    Item(&'a str),
}

impl<'a> OperatedContainer<'a> {
    /// Its resources blocks. An earlier one overrides a later one, and only the last is ever created.
    pub(crate) fn fields(self) -> Vec<Vec<Step<'a>>> {
        let Self { owner, workload, name } = self;
        let field = |parents: &[Step<'a>]| [&[Step::Key("spec")], parents, &[Step::Key("resources")]].concat();
        let listed = [Step::Key("containers"), Step::Item(name)];
        let in_template = |key| [&[Step::Key(key), Step::Key("spec")][..], &listed].concat();
        let is_component = |suffix: &str| workload.strip_prefix(&owner.name) == Some(suffix);

        match (owner.kind.group(), owner.kind.name(), name) {
            ("postgresql.cnpg.io", "Cluster", "postgres") | ("kafka.strimzi.io", "KafkaNodePool", "kafka") => {
                vec![field(&[])]
            }
            ("postgresql.cnpg.io", "Pooler", "pgbouncer") => vec![field(&in_template("template"))],
            ("monitoring.coreos.com", "Prometheus" | "PrometheusAgent", "prometheus")
            | ("monitoring.coreos.com", "Alertmanager", "alertmanager")
            | ("monitoring.coreos.com", "ThanosRuler", "thanos-ruler") => vec![field(&listed), field(&[])],
            ("kafka.strimzi.io", "Kafka", "topic-operator") => {
                vec![field(&["entityOperator", "topicOperator"].map(Step::Key))]
            }
            ("kafka.strimzi.io", "Kafka", "user-operator") => {
                vec![field(&["entityOperator", "userOperator"].map(Step::Key))]
            }
            ("kafka.strimzi.io", "Kafka", "cruise-control") => vec![field(&[Step::Key("cruiseControl")])],
            ("kafka.strimzi.io", "Kafka", _) if is_component("-kafka-exporter") && name == workload => {
                vec![field(&[Step::Key("kafkaExporter")])]
            }
            // Only a node pool has the brokers' resources in v1.
            ("kafka.strimzi.io", "Kafka", "kafka") if owner.kind.version() != "v1" => {
                vec![field(&[Step::Key("kafka")])]
            }
            ("kafka.strimzi.io", "KafkaConnect" | "KafkaMirrorMaker2" | "KafkaBridge", _) if name == workload => {
                vec![field(&[])]
            }
            ("elasticsearch.k8s.elastic.co", "Elasticsearch", "elasticsearch") => {
                let Some(set) = workload.strip_prefix(&format!("{}-es-", owner.name)) else { return Vec::new() };
                let set = [Step::Key("nodeSets"), Step::Item(set)];
                vec![field(&set), field(&[&set[..], &in_template("podTemplate")].concat())]
            }
            ("kibana.k8s.elastic.co", "Kibana", "kibana") => vec![field(&[]), field(&in_template("podTemplate"))],
            ("apps.kruise.io", "CloneSet" | "StatefulSet" | "DaemonSet" | "BroadcastJob", _) => {
                vec![field(&in_template("template"))]
            }
            _ => Vec::new(),
        }
    }
}
