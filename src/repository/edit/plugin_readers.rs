//! The other Applications that pass this workload's chart to an Argo CD plugin. kapr cannot render them, but their
//! settings may name the values files.

use super::verify::Verifier;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::owner::application_sources;
use crate::repository::files::join;
use crate::repository::json;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, plugin_reason};

impl Verifier<'_> {
    /// Those that read `file`, as a part of the chart or by its name.
    pub(super) fn plugin_readers(&self, file: &str) -> Vec<&DeclaredOwner> {
        let Build::Helm(HelmBuild { chart: source @ ChartSource::Local(chart), .. }) = &self.selected.resolved.leaf
        else {
            return Vec::new();
        };
        let catalog = self.lookup.subject.catalog;
        let leaf = Build::Unsupported(plugin_reason(chart));
        let is_in_chart = catalog.inputs(&Build::of_chart(source.clone())).files.contains(file);

        let behind_plugin = catalog.environments().filter(|owner| owner.leaf == leaf);
        let readers = behind_plugin.filter(|owner| is_in_chart || self.plugin_names(owner, chart, file));
        let (own, mut others) = readers.partition::<Vec<_>, _>(|owner| self.may_be_live_owner(owner));
        if own.len() > 1 {
            others.extend(own);
        }
        others
    }

    fn may_be_live_owner(&self, owner: &DeclaredOwner) -> bool {
        self.lookup.subject.live.owner().is_some_and(|live| owner.is(&live))
            && !self.lookup.subject.chain().has_another_parent(&owner.pipeline)
    }

    fn plugin_names(&self, owner: &DeclaredOwner, chart: &str, file: &str) -> bool {
        let Ok(resolved) = owner.pipeline.resolve(self.lookup.subject.catalog, self.lookup.snapshot) else {
            return false;
        };
        let sources = resolved.parents.last().map(|stage| application_sources(&stage.owner)).unwrap_or_default();

        let settings = sources.iter().flat_map(|source| json::leaves(&source["plugin"]).into_values());
        let mut words = settings.flat_map(|setting| json::string(setting).split(is_separator));
        words.any(|word| [chart, ""].iter().any(|directory| join(directory, word).as_deref() == Some(file)))
    }
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || "\"',;=[]".contains(character)
}
