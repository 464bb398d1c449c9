//! The files of `benches/detection/recordings`. Times are milliseconds since the pods were resized.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
pub struct Recording {
    pub workload: String,
    pub command: Vec<String>,
    /// The container's requests and limits before the resize.
    pub resources: Value,
    pub start: i64,
    pub end: i64,
    pub pods: Vec<Pod>,
}

#[derive(Deserialize)]
pub struct Pod {
    /// `None` for a pod that was not resized.
    pub change: Option<Change>,
    /// What its users saw after the resize.
    pub after: Observed,
    pub uid: String,
    /// One for each change of its status.
    pub statuses: Vec<Status>,
    pub series: Vec<Series>,
}

#[derive(Deserialize)]
pub struct Change {
    pub name: String,
    /// In the syntax of `--set`.
    pub values: String,
}

/// Requests or jobs, and the percentiles of those that succeeded.
#[derive(Deserialize)]
pub struct Observed {
    pub requests: f64,
    pub failures: f64,
    #[serde(flatten)]
    pub milliseconds: BTreeMap<String, f64>,
}

#[derive(Deserialize)]
pub struct Status {
    pub at: i64,
    pub ready: bool,
    pub running: bool,
    pub restarts: u32,
    pub resources: Value,
}

#[derive(Deserialize)]
pub struct Series {
    /// Without the namespace and the pod.
    pub labels: BTreeMap<String, String>,
    pub times: Vec<i64>,
    pub values: Vec<f64>,
}

pub fn benchmark_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/detection").join(name)
}

impl Recording {
    fn read(path: &Path) -> Self {
        let mut text = String::new();
        GzDecoder::new(File::open(path).unwrap()).read_to_string(&mut text).unwrap();
        serde_json::from_str(&text).unwrap()
    }

    pub fn load(workload: &str) -> Self {
        Self::read(&benchmark_path(&format!("recordings/{workload}.json.gz")))
    }

    /// Every recording, by workload.
    pub fn load_all() -> Vec<Self> {
        let files = benchmark_path("recordings").read_dir().expect("the recordings are only in the repository");
        let mut recordings = files.map(|file| Self::read(&file.unwrap().path())).collect::<Vec<_>>();
        recordings.sort_by(|left, right| left.workload.cmp(&right.workload));
        recordings
    }

    pub fn unchanged_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.change.is_none())
    }
}

impl Pod {
    /// When its status first had the new values. `None` if the kubelet never applied them.
    pub fn resized_at(&self, recording: &Recording) -> Option<i64> {
        let is_resized = |status: &&Status| status.at >= 0 && status.running && status.resources != recording.resources;
        self.statuses.iter().find(is_resized).map(|status| status.at)
    }

    /// How much the counters with these labels rose after the resize.
    pub fn increase(&self, selects: impl Fn(&BTreeMap<String, String>) -> bool) -> f64 {
        let of_series = |series: &Series| {
            let first = series.times.partition_point(|at| *at < 0);
            // A series that appears later started at zero.
            let mut previous = first.checked_sub(1).map_or(0.0, |index| series.values[index]);
            let step = |value: &f64| (value - std::mem::replace(&mut previous, *value)).max(0.0);
            series.values[first..].iter().map(step).sum::<f64>()
        };
        self.series.iter().filter(|series| selects(&series.labels)).map(of_series).sum()
    }
}
