//! The source of a workload, and what its choice rests on.

use serde_json::Value;

use crate::repository::Naming;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline};
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::{Doubt, Doubts};
use crate::repository::files::Snapshot;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Basis {
    /// Argo CD or Flux names the source.
    Owner,
    /// The user has named a chart, values files or a helmfile environment, with flags or in `.kapr.yaml`. The
    /// commits that an undo takes back count as the same.
    Declaration,
    /// The user has chosen it with `--file`, now or earlier.
    Flag,
    /// Nothing else may be the source.
    OnlyCandidate,
}

#[derive(Clone)]
pub(crate) struct Source {
    pub pipeline: Pipeline,
    pub resolved: ResolvedPipeline,
    /// The rendered workload; `None` if its chart cannot be rendered.
    pub rendered: Option<Value>,
    pub basis: Basis,
    /// Why the pipeline may not be the one that deploys the workload.
    pub doubts: Doubts,
    /// Names an entry of `.kapr.yaml` that does not lead to the workload.
    pub note: Option<String>,
    /// Argo CD or Flux deploys it, whatever the basis, so scripts are not needed to tell what deploys the workload.
    pub is_named_by_owner: bool,
    /// The other Helmfile environments or declarations that the cluster may have. An edit must change all of them.
    pub twins: Vec<Pipeline>,
    /// The flags and the saved entry that have led to it.
    pub naming: Naming,
    /// The naming to try if it takes no edit, because an entry of `.kapr.yaml` may be out of date.
    pub alternative: Option<Naming>,
}

impl Basis {
    pub(super) const fn of(naming: &Naming, is_named_by_owner: bool) -> Self {
        if naming.names_chart() || naming.assumed.is_some() {
            Self::Declaration
        } else if naming.file.is_some() {
            Self::Flag
        } else if is_named_by_owner {
            Self::Owner
        } else {
            Self::OnlyCandidate
        }
    }
}

impl Source {
    pub(super) fn candidate(
        pipeline: Pipeline,
        resolved: ResolvedPipeline,
        rendered: Option<Value>,
        naming: &Naming,
    ) -> Self {
        Self {
            pipeline,
            resolved,
            rendered,
            basis: Basis::of(naming, false),
            doubts: Doubts::default(),
            note: None,
            is_named_by_owner: false,
            twins: Vec::new(),
            naming: naming.clone(),
            alternative: None,
        }
    }

    pub(super) fn named_by_owner(self) -> Self {
        Self { basis: Basis::of(&self.naming, true), is_named_by_owner: true, ..self }
    }

    pub(super) fn doubted(self, doubts: impl IntoIterator<Item = Doubt>) -> Self {
        Self { doubts: self.doubts.with(doubts), ..self }
    }

    /// For a search that has narrowed its naming by itself.
    pub(super) fn chosen_with(self, naming: &Naming) -> Self {
        Self { basis: Basis::of(naming, self.is_named_by_owner), naming: naming.clone(), ..self }
    }

    /// This render of a source that was identified in another revision.
    pub(super) fn identified_as(self, earlier: &Self) -> Self {
        Self {
            basis: earlier.basis,
            doubts: earlier.doubts.clone(),
            note: earlier.note.clone(),
            is_named_by_owner: earlier.is_named_by_owner,
            twins: earlier.twins.clone(),
            naming: earlier.naming.clone(),
            alternative: earlier.alternative.clone(),
            ..self
        }
    }
}

/// An identified source at one state of the files. Edits are sought and verified within it.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub subject: Subject<'a>,
    pub snapshot: Snapshot<'a>,
    pub source: &'a Source,
}
