//! The permissions to query one Service of Prometheus, and no other.

use super::manifests::{bound_role, grant_name, rule_for_one_object, rules};
use super::{Grantee, Permission, RbacFeature, access_review, is_allowed, permissions_for};
use crate::cluster::errors::OperationError;
use crate::core::analysis::source::{PrometheusSource, ServiceRef, ServiceTransport};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ServiceAccess {
    service: ServiceRef,
    via: ServiceTransport,
}

impl ServiceAccess {
    /// `None` for a server that is reached by its URL.
    pub(crate) fn to(source: &PrometheusSource) -> Option<Self> {
        let service = source.service.clone().filter(|_| source.url.is_none())?;
        Some(Self { service, via: source.via })
    }

    /// The flags with which `check` prints the Role.
    pub(crate) fn grant_flags(&self) -> String {
        let via = if self.via == ServiceTransport::PortForward { " --prometheus-via port-forward" } else { "" };
        format!(" --grant --prometheus-service {}{via}", self.service)
    }

    /// Each with the object that it is for. The names of pods change, so a port-forward needs all of them.
    fn permissions(&self) -> impl Iterator<Item = (Permission, Option<String>)> {
        let needed = permissions_for(RbacFeature::Analyze).into_iter().filter(|permission| permission.required);
        needed.filter_map(|permission| {
            let object = match (self.via, permission.resource, permission.subresource) {
                (ServiceTransport::Proxy, _, "proxy") => Some(self.service.proxy_name()),
                (ServiceTransport::Proxy, ..) | (ServiceTransport::PortForward, _, "proxy") => return None,
                (ServiceTransport::PortForward, "services", _) => Some(self.service.name.clone()),
                (ServiceTransport::PortForward, ..) => None,
            };
            Some((permission, object))
        })
    }

    pub(crate) async fn is_granted(&self, client: &kube::Client) -> Result<bool, OperationError> {
        for (permission, object) in self.permissions() {
            let mut review = access_review(&permission, &self.service.namespace);
            review.spec.resource_attributes.get_or_insert_default().name = object;
            if !is_allowed(client, &permission, review).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A Role and its binding, in the namespace of the Service.
    pub(crate) fn grant_yaml(&self, grantee: Grantee<'_>) -> String {
        let rules = self.permissions().map(|(permission, object)| match object {
            Some(name) => rule_for_one_object(&permission, &name),
            None => rules(&[permission]),
        });
        let rules = rules.collect::<Vec<_>>();
        let name = grant_name(rules.iter().cloned(), grantee.user);

        let of_pods = match self.via {
            ServiceTransport::Proxy => "",
            ServiceTransport::PortForward => {
                "# A port-forward also reaches every pod of its namespace, and shows its environment variables.\n"
            }
        };
        let role = bound_role("Role", &name, Some(&self.service.namespace), &rules.concat(), grantee);
        format!(
            "# This Role allows queries to {}, which shows the metrics of every namespace.\n{of_pods}{role}",
            self.service
        )
    }
}
