//! The current effect of an installed policy: pending, keeping values, or inert.

use super::manifest::{InstalledPolicy, PolicyType};
use super::template::TemplateResources;

/// A policy's role, derived from the current state of its workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PolicyRole {
    /// The workload was deleted or recreated.
    Orphaned,
    /// The policy has no binding.
    Unbound,
    /// The workload has the opt-out annotation.
    OptedOut,
    /// The policy was edited and cannot be parsed.
    Unreadable,
    /// The next template update writes the values.
    Waiting,
    /// The template has the values but the manifest does not, so without the policy the next apply would revert them.
    Keeping,
    /// Like `Keeping`, but the manifest is unknown because `kubectl apply` was never used.
    PerhapsKeeping,
    /// The manifest already has the values.
    Needless,
    /// The template has user-set values, which the policy does not replace.
    Yielding,
    /// New pods get the values although the template does not have them.
    Serving,
    /// The template has been updated, so the pod policy no longer applies.
    Served,
    /// Warns kubectl users about what the template policy does.
    Warning,
    /// A warning policy without an active template policy.
    Pointless,
}

impl PolicyRole {
    /// The roles of one workload's policies, in the same order.
    pub(crate) fn of_all(policies: &[InstalledPolicy], template: Option<&TemplateResources>) -> Vec<Self> {
        let role = |policy: &InstalledPolicy| match policy.policy_type {
            PolicyType::Template | PolicyType::Pods => Self::of(policy, template),
            // A warning policy follows the template policy.
            PolicyType::Warning => match policies.iter().find(|other| other.policy_type == PolicyType::Template) {
                Some(other) if !Self::of(other, template).is_inert() => Self::Warning,
                _ => Self::Pointless,
            },
        };
        policies.iter().map(role).collect()
    }

    /// The role of one policy. `template` is that of the workload that the policy names; `None` if it does not exist.
    pub(crate) fn of(policy: &InstalledPolicy, template: Option<&TemplateResources>) -> Self {
        let Some(template) = template.filter(|template| template.uid == policy.uid) else { return Self::Orphaned };
        if !policy.bound {
            return Self::Unbound;
        }
        // Pod admission cannot see the workload's annotations.
        if template.opted_out && policy.policy_type != PolicyType::Pods {
            return Self::OptedOut;
        }
        let has_revision = template.revision.as_deref() == Some(policy.revision.as_str());
        if policy.policy_type == PolicyType::Pods && (has_revision || policy.is_overridden_in(template)) {
            return Self::Served;
        }
        let Some(blocks) = &policy.blocks else { return Self::Unreadable };
        if policy.policy_type == PolicyType::Pods {
            return Self::Serving;
        }
        if template.has_blocks(&blocks.want) {
            return match template.manifest_has(&blocks.want) {
                Some(true) => Self::Needless,
                Some(false) => Self::Keeping,
                None => Self::PerhapsKeeping,
            };
        }
        let is_replaceable = |(name, from): (&String, &Vec<super::ResourceBlock>)| {
            template.get(name).is_some_and(|current| from.contains(current))
        };
        let is_waiting = blocks.from.iter().any(is_replaceable) && !policy.is_overridden_in(template);
        if is_waiting { Self::Waiting } else { Self::Yielding }
    }

    /// Whether removing the policy would change nothing.
    pub(crate) const fn is_inert(self) -> bool {
        match self {
            Self::Orphaned | Self::Unbound | Self::Needless | Self::Served | Self::Pointless => true,
            Self::OptedOut
            | Self::Unreadable
            | Self::Waiting
            | Self::Keeping
            | Self::PerhapsKeeping
            | Self::Yielding
            | Self::Serving
            | Self::Warning => false,
        }
    }

    /// The machine-readable name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Orphaned => "Orphaned",
            Self::Unbound => "Unbound",
            Self::OptedOut => "OptedOut",
            Self::Unreadable => "Unreadable",
            Self::Waiting => "Waiting",
            Self::Keeping => "Keeping",
            Self::PerhapsKeeping => "PerhapsKeeping",
            Self::Needless => "Needless",
            Self::Yielding => "Yielding",
            Self::Serving => "Serving",
            Self::Served => "Served",
            Self::Warning => "Warning",
            Self::Pointless => "Pointless",
        }
    }

    /// The policy's effect, as the rest of a sentence that starts with the policy's name.
    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::Orphaned => "does nothing: its workload no longer exists",
            Self::Unbound => "does nothing: it has no binding",
            Self::OptedOut => "does nothing: the workload is annotated kapr.dev/persist=off",
            Self::Unreadable => "was edited: its effect is unknown",
            Self::Waiting => "writes the values into the template at its next update",
            Self::Keeping => "keeps the values, which the last applied manifest would revert",
            Self::PerhapsKeeping => "keeps the values, unless the manifest already has them",
            Self::Needless => "does nothing: the manifest has the values",
            Self::Yielding => "does not change the template, which has user-set values",
            Self::Serving => "sets the values on new pods until the template changes",
            Self::Served => "does nothing: the template was updated, and new pods get its values",
            Self::Warning => "warns kubectl users about what the template policy does",
            Self::Pointless => "does nothing: its template policy is missing or inactive",
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;
    use crate::core::model::workload::{WorkloadKind, WorkloadRef};
    use crate::core::record::persist::{Persist, PersistDecision, PersistRequest, decide};
    use crate::core::testing::containers;

    fn persist_request() -> PersistRequest {
        PersistRequest {
            workload: WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() },
            uid: "u".into(),
            revision: "a".repeat(10),
            mode: Persist::Pods,
            warn: true,
            by: "ana\"@laptop".into(),
            target: containers(&[("app", "requests.cpu=250m")]),
            validated: containers(&[("app", "requests.cpu=250m")]),
            owners: ["rs-1".to_owned()].into(),
        }
    }

    /// A template with this CPU request. `manifest_cpu` is the request in the last applied manifest.
    fn template(cpu: &str, manifest_cpu: Option<&str>, revision: Option<&str>) -> TemplateResources {
        let spec = |cpu: &str| json!({"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]});
        let annotations = manifest_cpu.map_or(json!({}), |cpu| {
            let manifest = json!({"spec": {"template": {"spec": spec(cpu)}}}).to_string();
            json!({"kubectl.kubernetes.io/last-applied-configuration": manifest})
        });
        let meta = revision.map_or(json!({}), |revision| json!({"annotations": {"kapr.dev/revision": revision}}));
        TemplateResources::of(&json!({
            "metadata": {"uid": "u", "annotations": annotations},
            "spec": {"template": {"metadata": meta, "spec": spec(cpu)}},
        }))
        .unwrap()
    }

    /// The request's template, warning and pod policy, in that order, as read back from a cluster.
    fn installed() -> Vec<InstalledPolicy> {
        let base = template("100m", None, None);
        let PersistDecision::Write { drafts } = decide(&persist_request(), &base, Some(&base), &[]) else {
            panic!("nothing to write")
        };
        let read = |draft: &super::super::PolicyManifest| {
            let policy = serde_saphyr::from_str::<Value>(draft.text.split("\n---\n").next().unwrap()).unwrap();
            InstalledPolicy::of(&policy, true).unwrap()
        };
        drafts.iter().map(read).collect()
    }

    #[test]
    fn rendered_policies_parse_back() {
        let types = installed().iter().map(|policy| policy.policy_type).collect::<Vec<_>>();
        assert_eq!(types, [PolicyType::Template, PolicyType::Warning, PolicyType::Pods]);
        let policy = &installed()[0];
        assert_eq!((policy.by.as_str(), policy.revision.as_str()), ("ana\"@laptop", "aaaaaaaaaa"));
        assert_eq!(policy.workload, persist_request().workload);
        assert_eq!(policy.blocks.as_ref().unwrap().want["app"].requests["cpu"], "250m");
        assert_eq!(policy.blocks.as_ref().unwrap().from["app"].len(), 1);
    }

    #[rstest]
    #[case::before_the_change("100m", Some("100m"), None, PolicyRole::Waiting)]
    #[case::in_the_template("250m", Some("100m"), Some("aaaaaaaaaa"), PolicyRole::Keeping)]
    #[case::in_the_manifest("250m", Some("0.25"), Some("aaaaaaaaaa"), PolicyRole::Needless)]
    #[case::never_applied("250m", None, Some("aaaaaaaaaa"), PolicyRole::PerhapsKeeping)]
    #[case::user_set_values("300m", Some("300m"), None, PolicyRole::Yielding)]
    fn the_template_policy_role_follows_the_workload(
        #[case] cpu: &str,
        #[case] manifest_cpu: Option<&str>,
        #[case] revision: Option<&str>,
        #[case] want: PolicyRole,
    ) {
        assert_eq!(PolicyRole::of(&installed()[0], Some(&template(cpu, manifest_cpu, revision))), want);
    }

    #[test]
    fn a_policy_without_its_workload_or_binding_is_inert() {
        let mut policy = installed().remove(0);
        assert_eq!(PolicyRole::of(&policy, None), PolicyRole::Orphaned);
        let other = TemplateResources { uid: "another".into(), ..template("100m", None, None) };
        assert!(PolicyRole::of(&policy, Some(&other)).is_inert());
        policy.bound = false;
        assert_eq!(PolicyRole::of(&policy, Some(&template("100m", None, None))), PolicyRole::Unbound);
    }

    #[test]
    fn the_pod_policy_ends_when_the_template_is_updated() {
        let pods = &installed()[2];
        assert_eq!(PolicyRole::of(pods, Some(&template("100m", None, None))), PolicyRole::Serving);
        assert_eq!(PolicyRole::of(pods, Some(&template("250m", None, Some("aaaaaaaaaa")))), PolicyRole::Served);
    }

    #[rstest]
    #[case::this_policy(1, [PolicyRole::Yielding, PolicyRole::Served])]
    #[case::another_policy(2, [PolicyRole::Waiting, PolicyRole::Serving])]
    fn an_overridden_policy_is_not_pending(#[case] override_mark: u32, #[case] roles: [PolicyRole; 2]) {
        let template = TemplateResources { override_mark, ..template("100m", None, None) };

        assert_eq!([0, 2].map(|index| PolicyRole::of(&installed()[index], Some(&template))), roles);
    }

    #[test]
    fn the_warning_policy_follows_the_template_policy() {
        let roles = |template: Option<&TemplateResources>| PolicyRole::of_all(&installed(), template);
        assert_eq!(
            roles(Some(&template("100m", None, None))),
            [PolicyRole::Waiting, PolicyRole::Warning, PolicyRole::Serving]
        );
        assert_eq!(roles(None), [PolicyRole::Orphaned, PolicyRole::Pointless, PolicyRole::Orphaned]);
    }
}
