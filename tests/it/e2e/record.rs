//! Reads the record directly from its ConfigMap, independently of `store`.

use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use kapr::core::record::journal::{Append, CompactedHistory, Record, Run};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::cluster::TestNamespace;

impl TestNamespace {
    /// The record of a workload such as `deployment-web`.
    pub fn record(&self, workload: &str) -> Record {
        let config_map = self.get(&["configmap", &format!("kapr-{workload}")]);
        let data = config_map["binaryData"].as_object().unwrap();
        let compacted = data.get("folded").map_or_default(decode::<CompactedHistory>);
        // Each append is stored under `e` and its zero-padded sequence number.
        let mut keys = data.keys().filter(|key| key.starts_with('e')).collect::<Vec<_>>();
        keys.sort();
        Record::replay(compacted, keys.into_iter().map(|key| decode::<Append>(&data[key]))).unwrap()
    }

    /// The last run of a deployment.
    pub fn last_run(&self, name: &str) -> Run {
        self.record(&format!("deployment-{name}")).run.unwrap()
    }

    /// The holder of a deployment's lease, if any.
    pub fn holder(&self, name: &str) -> Option<String> {
        let lease = self.get(&["lease", &format!("kapr-deployment-{name}")]);
        lease["spec"]["holderIdentity"].as_str().filter(|holder| !holder.is_empty()).map(str::to_owned)
    }
}

fn decode<T: DeserializeOwned>(value: &Value) -> T {
    let bytes = STANDARD.decode(value.as_str().unwrap()).unwrap();
    let mut json = Vec::new();
    GzDecoder::new(bytes.as_slice()).read_to_end(&mut json).unwrap();
    serde_json::from_slice(&json).unwrap()
}
