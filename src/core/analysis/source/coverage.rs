//! Whether a store has the container metrics of some pods at all. If it lacks them, waiting does not help.

use crate::core::analysis::series::metric_names::MetricSet;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Coverage {
    ThesePods,
    OtherPods,
    NoKnownMetrics,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Detected {
    pub set: MetricSet,
    pub coverage: Coverage,
}

impl Coverage {
    /// Why some pods have no data. It follows the subject "Prometheus".
    pub(crate) const fn cause(self) -> &'static str {
        match self {
            Self::ThesePods | Self::OtherPods => "has container metrics, but not for these pods",
            Self::NoKnownMetrics => "has no container metrics that kapr knows",
        }
    }

    pub(crate) const fn next_step(self) -> &'static str {
        match self {
            Self::ThesePods | Self::OtherPods => {
                "check that the pods have run, and that the server, its tenant and --prometheus-label are those of this cluster"
            }
            Self::NoKnownMetrics => {
                "use a server with the metrics of cAdvisor, OpenTelemetry's kubelet receiver or GKE; if they have other labels for the namespace, pod and container, pass --prometheus-label-names; an OTLP receiver must promote those three attributes"
            }
        }
    }
}

impl Detected {
    /// What to tell the user, unless the pods have cAdvisor's metrics.
    pub(crate) fn notice(self) -> Option<String> {
        if self.coverage != Coverage::ThesePods {
            return Some(format!("Prometheus {}: {}", self.coverage.cause(), self.coverage.next_step()));
        }
        (!self.set.is_default()).then(|| format!("Using the container metrics of the set {:?}", self.set.name()))
    }
}
