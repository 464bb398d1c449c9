//! Reads the records and leases of workloads, outside of a run.

use futures::future::join_all;

use super::selection::{Listed, list_in_scope};
use crate::cli::session::Session;
use crate::cli::ui::streams::write_stderr;
use crate::clock::Clock;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;
use crate::core::record::lease::{LeaseHolder, format_holder};
use crate::engine::lease_holder;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::status::list::StatusRow;
use crate::store::{RecordOwner, Store, StoreError, Version};

/// The error for a missing workload. Reads it again, because `Session::workload` builds that error.
pub(crate) async fn not_found(session: &Session, reference: &WorkloadRef) -> CommandError {
    match session.workload(reference).await {
        Err(error) => error,
        Ok(_) => {
            CommandError::from_message(ErrorKind::Unexpected, format!("{reference} was just recreated; try again"))
        }
    }
}

/// The message for an empty list.
pub(crate) fn none_recorded(session: &Session, all_namespaces: bool) -> String {
    let scope =
        if all_namespaces { String::new() } else { format!(" in namespace {:?}", session.connection.namespace) };
    format!("no runs are recorded{scope}")
}

/// A row for every record of the selected namespaces that may be read.
pub(crate) async fn list_records(session: &Session, all_namespaces: bool) -> CommandResult<Listed<StatusRow>> {
    list_in_scope(session, all_namespaces, async |namespace: Option<&str>| list_records_in(session, namespace).await)
        .await
}

/// For one namespace or for all. The lease holder is read only for records with an unfinished run.
pub(crate) async fn list_records_in(session: &Session, namespace: Option<&str>) -> CommandResult<Vec<StatusRow>> {
    let records = session.store.list(namespace).await?;
    let rows = records.into_iter().map(|(owner, stored)| async move {
        let is_active = stored.as_ref().is_ok_and(|stored| stored.record.active().is_some());
        let lease = if is_active { session.store.read_lease(&owner).await } else { Ok(None) };
        let holder = lease_holder(lease, session.clock.now());
        let record = match stored {
            Ok(stored) => Ok(stored.record),
            Err(StoreError::Unreadable { reason, .. }) => Err(reason),
            Err(error) => Err(error.to_string()),
        };
        new_row(owner, record, holder)
    });
    let mut rows = join_all(rows).await;
    rows.sort_by(|a, b| a.workload.cmp(&b.workload));
    Ok(rows)
}

pub(crate) fn new_row(
    RecordOwner { workload, uid }: RecordOwner,
    record: Result<Record, String>,
    holder: LeaseHolder,
) -> StatusRow {
    StatusRow { context: None, workload, uid, record, holder, next: None, final_check: None, follow_up: None }
}

/// The record and lease holder of a workload. The record can outlive a deleted workload.
pub(crate) struct WorkloadRecord {
    pub record: Record,
    pub holder: LeaseHolder,
}

/// Reads the record, with a notice if its workload was deleted. Fails if neither exists.
pub(crate) async fn read_workload_record(session: &Session, reference: &WorkloadRef) -> CommandResult<WorkloadRecord> {
    let Some(workload) = session.find_workload(reference).await? else {
        let records = session.store.list(Some(&reference.namespace)).await?;
        let orphaned = records.into_iter().find(|(owner, _)| owner.workload == *reference);
        let Some((_, stored)) = orphaned else { return Err(not_found(session, reference).await) };
        write_stderr(&format!("{reference} was deleted; showing its remaining record\n"));
        return Ok(WorkloadRecord { record: stored?.record, holder: LeaseHolder::Vacant });
    };
    let owner = RecordOwner::of(&workload);
    let stored = session.store.read(&owner).await?;
    if matches!(stored.version, Version::Foreign { .. }) {
        write_stderr(&format!("ignoring the record of an earlier {reference} that was deleted\n"));
    }
    let holder = lease_holder(session.store.read_lease(&owner).await, session.clock.now());
    Ok(WorkloadRecord { record: stored.record, holder })
}

/// Fails if another process holds the lease. That error is more useful than the preflight refusal.
pub(crate) async fn fail_if_locked(session: &Session, reference: &WorkloadRef) -> CommandResult<()> {
    let workload = session.workload(reference).await?;
    let holder = lease_holder(session.store.read_lease(&RecordOwner::of(&workload)).await, session.clock.now());
    let LeaseHolder::Held { identity, expired_age: None, .. } = holder else { return Ok(()) };
    Err(CommandError::from_message(
        ErrorKind::LeaseHeld,
        format!("{reference} is locked by {}", format_holder(&identity)),
    )
    .hint(hint!["to follow it: ", command("status -w", reference)])
    .hint(hint!["if that process has died, this command takes over within a minute: ", command("resume", reference)]))
}
