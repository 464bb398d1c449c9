//! The check of a source that is the only candidate, while the workload's owner is neither readable nor declared.
//!
//! If it does not render the live resources, a change of resources in a values file that may feed the workload
//! makes the source unreadable. So do the first resources in a values file with the workload's name.

use serde_json::Value;

use super::SourceQuery;
use super::lineage::Comparison;
use super::settings::{self, ChangedSetting};
use crate::repository::config::RepositoryConfig;
use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::files::is_kustomization;
use crate::repository::saved::is_release;
use crate::repository::site::Sited as _;
use crate::repository::{CONFIG_FILE, Doubt, PlacementOptions, json};

impl Comparison<'_> {
    /// Set if the candidate does not explain the live resources, and the branch changes a file that may.
    pub(super) fn doubt_about_only_candidate(&self) -> Option<Doubt> {
        let live = &self.query.live;
        if self.declares_other_resources() {
            return Some(Doubt::EntryChangesResources);
        }
        if let Some(entry) = self.entry_of_unknown_cluster() {
            return Some(Doubt::EntryOfUnknownCluster { entry });
        }

        let is_deployed_by_tool = live.owner().is_some() || live.label("helm.sh/chart").is_some();
        if !is_deployed_by_tool || !live.owners.is_empty() || live.release.is_some() {
            return None;
        }
        let own_files = self.base.footprint(self.query).files;
        let mut feeding =
            self.changed_files.difference(&own_files).filter(|file| self.may_feed(file, !own_files.is_empty()));
        let mut file = feeding.clone().next()?;
        if self.base.read(self.query, None).is_ok_and(|own| own.values == self.query.live_values()) {
            if self.query.options.naming.declaration.is_some() {
                return None;
            }
            // A file without resources is no part of the candidate, and may now get its first override.
            file = feeding.find(|file| {
                self.is_named_in(file)
                    && !settings::may_set_resources(&Value::Null, &self.base.documents_of(file).into())
                    && !self.is_of_other_owner(file)
            })?;
        }
        Some(Doubt::MayBeItsSource { file: file.clone() })
    }

    /// Both commits are read with the entry of HEAD, which would hide what a new entry changes.
    fn declares_other_resources(&self) -> bool {
        if !self.changed_files.contains(CONFIG_FILE) {
            return false;
        }
        let mut earlier = SourceQuery { options: PlacementOptions::default(), ..self.query.clone() };
        earlier.options = self.base.named_options(&earlier).unwrap_or_default();
        if earlier.options.naming.declaration.is_none()
            || earlier.options.naming.declaration == self.query.options.naming.declaration
        {
            return false;
        }

        let (Ok(before), Ok(after)) = (self.base.read(&earlier, None), self.base.read(self.query, None)) else {
            return false;
        };
        before.values != after.values && after.values != self.query.live_values()
    }

    /// A changed release of `.kapr.yaml` that may be the workload's, if nothing else says what its source is.
    fn entry_of_unknown_cluster(&self) -> Option<String> {
        if self.query.live.knows_cluster() || self.query.options.naming.names_source() {
            return None;
        }
        let subject = self.head.subject(self.query);
        let entry = RepositoryConfig::of(self.head.snapshot()).ok()?.releases.into_iter().find(|entry| {
            let is_changed = entry.values_files.iter().any(|file| self.changed_files.contains(file));
            is_changed && is_release(subject, entry) && !entry.site().is_elsewhere(subject.live)
        })?;
        let is_found = self.query.live.release.is_some() && self.base.read(self.query, None).is_ok();
        (!is_found).then(|| entry.label())
    }

    fn is_named_in(&self, file: &str) -> bool {
        file.split(['/', '.']).any(|part| part.len() > 2 && self.query.workload.name.contains(part))
    }

    fn is_of_other_owner(&self, file: &str) -> bool {
        let reads = |owner: &DeclaredOwner| owner.leaf_reads(file) && !owner.pipeline.label().contains(OTHER_CLUSTER);
        self.base.catalog.owners.iter().any(reads)
    }

    fn may_feed(&self, file: &str, has_candidate: bool) -> bool {
        let [before, after] = [self.base, self.head].map(|commit| {
            // A manifest or patch says which object it is for.
            commit.documents_of(file).into_iter().filter(|document| json::name(document).is_empty()).collect::<Value>()
        });
        let mut changed = settings::changed(&before, &after);
        changed.retain(ChangedSetting::may_set_resources);
        if changed.is_empty() || is_kustomization(file) {
            return false;
        }
        let live = self.query.live_values();
        let is_live = |text: &String| {
            live.settings().any(|one| json::quantity(one.slot.key, &text.as_str().into()) == Some(one.amount))
        };
        let replaces_live_value = changed.iter().flat_map(|setting| &setting.before).any(is_live);
        let adds_value = changed.iter().any(|setting| setting.before.is_empty());
        let is_named = self.is_named_in(file);
        if self.is_of_other_owner(file) {
            is_named && replaces_live_value
        } else {
            is_named || replaces_live_value || (has_candidate && adds_value)
        }
    }
}
