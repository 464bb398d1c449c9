//! The Helm build of one source of an Argo CD Application.
//!
//! - `repoURL: oci://HOST/charts/web` is the whole address with `path: .` or `chart: web`. Another `chart` is appended
//!   to it.
//! - Values files that come with the chart apply too, and are never edited.
//! - Of several charts in one Application, the workload's `helm.sh/chart` label picks one. Otherwise the chart that
//!   renders the workload does.

use serde_json::{Value, json};

use super::argo_files::{ArgoSource, ValuesFiles};
use crate::manifest::path::json_documents;
use crate::repository::files::join;
use crate::repository::json::{self, items, merge_maps, string};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::capabilities::Capabilities;
use crate::repository::render::set_flag;

/// The chart of a source that is in a chart repository or a registry. Its `targetRevision` is then a version.
pub(crate) fn remote_chart(source: &Value) -> Option<ChartSource> {
    let url = string(&source["repoURL"]);
    let chart = source["chart"].as_str();
    let version = string(&source["targetRevision"]).to_owned();
    let remote = |repository: &str, name: &str| {
        Some(ChartSource::Remote { repository: repository.to_owned(), name: name.to_owned(), version })
    };

    // Since Argo CD 3.1, such a URL is the whole address, with `path: .` or with the chart's name.
    if url.starts_with("oci://")
        && let Some((repository, name)) = url.trim_end_matches('/').rsplit_once('/')
    {
        let is_root = source["path"].as_str().and_then(|path| join("", path)).is_some_and(|path| path.is_empty());
        if chart.map_or(is_root, |chart| chart == name) {
            return remote(repository, name);
        }
    }

    let repository = if url.contains("://") { url.to_owned() } else { format!("oci://{url}") };
    remote(&repository, chart?)
}

pub(super) fn argo_helm(argo: ArgoSource<'_>, chart: ChartSource) -> Build {
    let owner = argo.owner;
    let helm = &argo.source["helm"];
    let ValuesFiles { files, chart_files } = argo.values_files(&chart);
    let from_files = argo.file_parameters(&chart);

    let mut values = json!({});
    match &helm["valuesObject"] {
        Value::Null => merge_maps(&mut values, &json_documents(string(&helm["values"]))),
        object => merge_maps(&mut values, std::slice::from_ref(object)),
    }
    let parameter = |parameter: &Value| {
        let text = parameter.get("value").map_or_default(json::scalar_text);
        let value = set_flag::value(&text, parameter["forceString"] == true);
        (string(&parameter["name"]).to_owned(), value)
    };
    let capabilities = Capabilities {
        kube_version: helm["kubeVersion"].as_str().map(str::to_owned),
        api_versions: items(&helm["apiVersions"]).iter().map(|version| string(version).to_owned()).collect(),
    };
    let namespace = helm["namespace"].as_str().or(owner["spec"]["destination"]["namespace"].as_str());
    Build::Helm(HelmBuild {
        unknown_chart: None,
        release_name: helm["releaseName"].as_str().unwrap_or_else(|| json::name(owner)).to_owned(),
        namespace: namespace.unwrap_or("default").to_owned(),
        uses_release_values: false,
        files,
        chart_files,
        values,
        parameters: items(&helm["parameters"]).iter().map(parameter).chain(from_files.read).collect(),
        unread_parameters: from_files.unread,
        chart,
        capabilities,
        skips_schema: helm["skipSchemaValidation"] == true,
        helmfile: None,
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("{repoURL: 'oci://host/charts/web', path: .}", Some("oci://host/charts web"))]
    #[case("{repoURL: 'oci://host/charts/web/', chart: web}", Some("oci://host/charts web"))]
    #[case("{repoURL: 'oci://host/charts', chart: web}", Some("oci://host/charts web"))]
    #[case("{repoURL: host/web, chart: web}", Some("oci://host/web web"))]
    #[case("{repoURL: 'https://host/web', chart: web}", Some("https://host/web web"))]
    #[case("{repoURL: 'oci://host/manifests', path: overlays/prod}", None)]
    #[case("{repoURL: 'https://host/web.git', path: .}", None)]
    fn the_address_of_a_chart(#[case] source: &str, #[case] want: Option<&str>) {
        let address = remote_chart(&json_documents(source)[0]).map(|chart| match chart {
            ChartSource::Remote { repository, name, .. } => format!("{repository} {name}"),
            other => panic!("{other:?}"),
        });
        assert_eq!(address.as_deref(), want);
    }
}
