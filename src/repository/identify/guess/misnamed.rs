//! Whether `--file` may name another environment's manifest or overlay.
//!
//! The flag is also how the user corrects kapr, as after a deploy from a branch that the clone lacks. The cluster looks
//! the same in both cases, so the named source stands, and only gets a note.

use super::declaration_check::field_list;
use super::deployed::{files_of, lasting_mismatch, workload_mismatch};
use super::facts::Mismatch;
use super::unowned::unowned_pipelines;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::identify::{Basis, Sought, Source};

/// Names only fields, because their values may be secret.
pub(crate) fn better_source_note(sought: Sought<'_>, snapshot: Snapshot<'_>, named: &Source) -> Option<String> {
    let subject = sought.subject;
    if named.basis != Basis::Flag || named.is_named_by_owner || subject.live.release_name().is_some() {
        return None;
    }

    let own = mismatch_as_deployed(subject, snapshot, &named.pipeline, &files_of(subject, &named.resolved))?;
    own.contradicted().next()?;

    let origin = named.pipeline.label();
    let others = unowned_pipelines(sought, snapshot, &named.naming.without_source());
    others.iter().find_map(|pipeline| {
        let files = files_of(subject, &pipeline.resolve(subject.catalog, snapshot).ok()?);

        // An overlay of the named base gets the edit too.
        if files.contains(&origin) {
            return None;
        }

        let other = mismatch_as_deployed(subject, snapshot, pipeline, &files)?;
        if !other.corrects(&own) || !other.refutes(&own) {
            return None;
        }

        let rival = pipeline.label();
        let fields = field_list(&own.fields() - &other.fields());
        let ending = if DeployHistory::of(subject).coverage().is_missing() {
            ", but this clone may lack the deployed commit"
        } else {
            "; if this cluster deploys it, name it with --file"
        };
        Some(format!("{rival} fits the cluster better than {origin} in {fields}{ending}"))
    })
}

fn mismatch_as_deployed(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    pipeline: &Pipeline,
    files: &[String],
) -> Option<Mismatch> {
    let mismatch = lasting_mismatch(subject, snapshot, files, |then| workload_mismatch(subject, then, pipeline))?;
    Some(mismatch.without_hand_edits(&subject.live.workload))
}
