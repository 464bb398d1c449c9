//! The managed Prometheus of the cluster's provider, which has no Service that discovery could find.

use serde_json::Value;

/// What tells the provider. Any of it may be empty.
pub(crate) struct ClusterFacts<'a> {
    pub server_url: &'a str,
    pub context: &'a str,
    pub version: &'a str,
    /// Any node.
    pub node: &'a Value,
}

impl ClusterFacts<'_> {
    /// How to connect. Capitals stand for what the cluster does not tell.
    pub(crate) fn connection_hint(&self) -> Option<String> {
        self.for_eks().or_else(|| self.for_gke()).or_else(|| self.for_aks())
    }

    fn for_eks(&self) -> Option<String> {
        let from_host = self.host_part_before(".eks.amazonaws.com");
        let from_context = self.context.strip_prefix("arn:aws:eks:").and_then(|rest| rest.split(':').next());
        let region = from_host.or(from_context);
        if region.is_none() && !self.has_mark("-eks-", "eks.amazonaws.com/") {
            return None;
        }

        let region = or_placeholder(region.or(self.node_region()), "REGION");
        Some(format!(
            "for Amazon Managed Service for Prometheus, with an ID from `aws amp list-workspaces --region {region}`: \
             `--prometheus-url https://aps-workspaces.{region}.amazonaws.com/workspaces/ID --prometheus-sigv4`"
        ))
    }

    fn for_gke(&self) -> Option<String> {
        let from_context = self.context.strip_prefix("gke_").and_then(|rest| rest.split('_').next());
        if from_context.is_none() && !self.has_mark("-gke.", "cloud.google.com/gke-") {
            return None;
        }

        let provider_id = self.node["spec"]["providerID"].as_str();
        let from_node = provider_id.and_then(|id| id.strip_prefix("gce://")?.split('/').next());
        let project = or_placeholder(from_node.or(from_context), "PROJECT");
        Some(format!(
            "for Google's Managed Service for Prometheus: \
             `--prometheus-url https://monitoring.googleapis.com/v1/projects/{project}/location/global/prometheus \
             --prometheus-token-command 'gcloud auth print-access-token'`"
        ))
    }

    fn for_aks(&self) -> Option<String> {
        let region = self.host_part_before(".azmk8s.io");
        if region.is_none() && !self.has_node_label("kubernetes.azure.com/") {
            return None;
        }

        let region = or_placeholder(region.or(self.node_region()), "REGION");
        Some(format!(
            "for an Azure Monitor workspace, with its query endpoint from `az monitor account list`: \
             `--prometheus-url https://WORKSPACE.{region}.prometheus.monitor.azure.com --prometheus-token-command \
             'az account get-access-token --resource https://prometheus.monitor.azure.com --query accessToken -o tsv'`"
        ))
    }

    fn host_part_before(&self, domain: &str) -> Option<&str> {
        self.server_url.split_once(domain)?.0.rsplit('.').next()
    }

    fn has_mark(&self, in_version: &str, label_prefix: &str) -> bool {
        let kubelet = self.node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default();
        self.version.contains(in_version) || kubelet.contains(in_version) || self.has_node_label(label_prefix)
    }

    fn has_node_label(&self, prefix: &str) -> bool {
        self.node["metadata"]["labels"]
            .as_object()
            .is_some_and(|labels| labels.keys().any(|key| key.starts_with(prefix)))
    }

    fn node_region(&self) -> Option<&str> {
        self.node["metadata"]["labels"]["topology.kubernetes.io/region"].as_str()
    }
}

/// The hint is pasted into a shell, so it takes only plain names from the cluster.
fn or_placeholder<'a>(name: Option<&'a str>, placeholder: &'a str) -> &'a str {
    let plain = name.filter(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'));
    plain.unwrap_or(placeholder)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[rstest::rstest]
    #[case::eks_host("https://a1.gr7.eu-west-1.eks.amazonaws.com", "", "", json!(null), Some("aps-workspaces.eu-west-1."))]
    #[case::eks_context("", "arn:aws:eks:us-east-2:1:cluster/a", "", json!(null), Some("aps-workspaces.us-east-2."))]
    #[case::eks_version("", "", "v1.34.1-eks-1", json!(null), Some("aps-workspaces.REGION."))]
    #[case::gke_context("", "gke_shop-1_us-east1_prod", "", json!(null), Some("/projects/shop-1/"))]
    #[case::gke_node("", "", "v1.34.1-gke.1", json!({"spec": {"providerID": "gce://shop-2/a/b"}}), Some("/projects/shop-2/"))]
    #[case::no_plain_name("", "gke_$(x)_a_b", "", json!(null), Some("/projects/PROJECT/"))]
    #[case::aks("https://a.hcp.westeurope.azmk8s.io:443", "", "", json!(null), Some("WORKSPACE.westeurope."))]
    #[case::self_managed("https://192.0.2.1", "prod", "v1.34.1", json!({"spec": {"providerID": "gce://a/b/c"}}), None)]
    fn the_flags_are_filled_in(
        #[case] server_url: &str,
        #[case] context: &str,
        #[case] version: &str,
        #[case] node: Value,
        #[case] want: Option<&str>,
    ) {
        let hint = ClusterFacts { server_url, context, version, node: &node }.connection_hint();
        assert_eq!(hint.is_some(), want.is_some());
        assert!(hint.unwrap_or_default().contains(want.unwrap_or_default()));
    }
}
