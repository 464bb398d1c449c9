//! Reads the sources of `CronJob`s and custom resources. A remote chart may have nothing else in a namespace.

use std::sync::Arc;

use super::{BranchReader, BranchSource, Reading};
use crate::core::base::name_list::name_list;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::objection::Objection;
use crate::core::status::report::RequestsChange;
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;
use crate::repository::committed::objects::RenderedObject;
use crate::repository::operated::pod_requests_change;
use crate::workflows::branch::MAX_NAMES;
use crate::workflows::operated::{CustomResource, cron_jobs_in};

pub(crate) struct OtherSource {
    pub reference: WorkloadRef,
    pub source: Box<BranchSource>,
    /// Of the running pods, or of one pod of a Job.
    pub requests: Option<RequestsChange>,
    /// Set by the gate.
    pub objection: Option<Objection>,
}

impl OtherSource {
    pub(crate) fn renders(&self, object: &RenderedObject) -> bool {
        object.may_be(&self.reference)
            && (self.source.build_changes.objects.contains_key(object) || self.source.inputs.contains(&object.source))
    }
}

impl BranchReader {
    /// Those that the branch touches. The files of one that cannot be read remain among the unchecked ones.
    pub(crate) async fn other_sources(&self, namespace: &str) -> CommandResult<Vec<OtherSource>> {
        let custom_resources = self.custom_resources(namespace).await;
        let mut sources = Vec::new();
        for reference in cron_jobs_in(&self.session, namespace).await {
            if let Reading::Read(source) = Box::pin(self.read(&reference, false)).await? {
                let requests = Some(pod_requests_change(&source.before, &source.after));
                sources.push(OtherSource { reference, source, requests, objection: None });
            }
        }

        for resource in custom_resources {
            let reference = resource.reference().clone();
            let live = resource.source(&self.session, Some(&self.clone)).await;
            let query = SourceQuery { workload: reference.clone(), live, options: self.options.clone() };
            if let Reading::Read(source) = Box::pin(self.read_source(Arc::new(query), false)).await? {
                let requests = resource.requests_change(&source.before, &source.after);
                sources.push(OtherSource { reference, source, requests, objection: None });
            }
        }
        Ok(sources)
    }

    /// Names what cannot be read.
    async fn custom_resources(&self, namespace: &str) -> Vec<CustomResource> {
        let all = Box::pin(CustomResource::all(&self.session, namespace)).await.unwrap_or_else(|failure| {
            self.session.warn(&[format!("custom resources are left out: {:#}", failure.error)]);
            Vec::new()
        });

        if let Some(error) = all.iter().find_map(CustomResource::read_error) {
            let unread = all.iter().filter(|resource| resource.read_error().is_some());
            let names = name_list(unread.map(|resource| resource.reference().to_string()), MAX_NAMES);
            self.session.warn(&[format!("the source of {names} may be missed: {error}")]);
        }
        all
    }
}
