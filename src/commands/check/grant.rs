//! The RBAC manifests that `check` prints.

use super::permissions::{AccessReviews, Scope};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cluster::client::connection::Connection;
use crate::cluster::rbac::{CLUSTER_EXPOSURE, RbacFeature, ServiceAccess, grant_yaml, user_name};
use crate::cluster::service_client::ServiceClient;
use crate::core::model::suggestion::Suggestion;
use crate::metrics::first_candidate;

#[derive(Clone, Copy)]
pub(super) struct Grants<'a> {
    pub connection: &'a Connection,
    pub scope: Scope<'a>,
    pub prometheus: &'a PrometheusFlags,
}

impl Grants<'_> {
    /// Prints the manifests for a rollout.
    pub(super) fn command(self) -> Suggestion {
        let service = self.prometheus.source().as_ref().and_then(ServiceAccess::to);
        self.scope.check_command().with_flags(&service.map_or_else(|| " --grant".to_owned(), |one| one.grant_flags()))
    }

    /// `None` if the current user lacks nothing for the feature.
    pub(super) async fn manifests(
        self,
        reviews: &AccessReviews,
        feature: RbacFeature,
    ) -> Result<Option<String>, String> {
        let missing = reviews.to_grant(feature, self.scope)?;
        let service = if feature == RbacFeature::Rollout { self.forbidden_service().await? } else { None };
        if missing.is_empty() && service.is_none() {
            return Ok(None);
        }

        // If the user name is unknown, the manifests get a placeholder.
        let user = user_name(&self.connection.read).await.unwrap_or_else(|_| "NAME".to_owned());
        let of_feature = (!missing.is_empty()).then(|| grant_yaml(&missing, self.scope.namespace(), user.as_str()));
        let of_service = service.map(|service| service.grant_yaml(user.as_str().into()));

        let comment = if feature == RbacFeature::Cluster { CLUSTER_EXPOSURE } else { "" };
        let documents = of_feature.into_iter().chain(of_service).collect::<Vec<_>>();
        Ok(Some(format!("{comment}{}", documents.join("---\n"))))
    }

    /// The Service that the user has named, or that discovery prefers, unless the user may query it.
    async fn forbidden_service(self) -> Result<Option<ServiceAccess>, String> {
        let named = self.prometheus.resolve().map_err(|error| error.error.to_string())?;
        let source = if named.is_configured() {
            Some(named)
        } else {
            ServiceClient::new(self.connection).services().await.ok().and_then(|services| first_candidate(&services))
        };
        let Some(access) = source.as_ref().and_then(ServiceAccess::to) else { return Ok(None) };

        let is_granted = access.is_granted(&self.connection.read).await.map_err(|error| error.to_string())?;
        Ok((!is_granted).then_some(access))
    }
}
