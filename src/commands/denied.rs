//! `kubectl kapr denied`: the deny-lists of workloads.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use crate::cli::args::formats;
use crate::cli::args::selection::{SelectionArgs, one_or_all};
use crate::cli::args::workload::parse;
use crate::cli::session::{Session, read_concurrently, show};
use crate::cli::ui::streams::write_stderr;
use crate::clock::Clock;
use crate::core::base::exit::Exit;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::render::status::history;
use crate::render::status::withdrawn::Liftable;
use crate::render::term::text::sanitize;
use crate::workflows::deny_list::DenyList;
use crate::workflows::selection::{Listed, records, scope_name};

/// List the values that kapr refuses because they have failed
///
/// A recommendation whose run failed is denied on that workload until you allow it. Values that were rolled back by
/// hand or reverted are listed separately; only `--from git` refuses them. Also listed are values that `recommend` does
/// not lower, because they were raised after a decrease or by a reviewer. This command changes nothing.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("workload", one_or_all))]
pub struct DeniedArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
}

pub(crate) async fn run(args: &DeniedArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "denied")?;
    if args.selection.workload.is_empty() {
        return list_all(&args.selection, session).await;
    }
    let reference = parse(&args.selection.workload, &session.connection.namespace)?;
    let list = DenyList::read(session, &reference).await?;
    show(session, || json(session, &reference, &list), |wide, columns| list.text(session, &reference, wide, columns))
}

fn json(session: &Session, workload: &WorkloadRef, list: &DenyList) -> Value {
    history::denied_json(workload, &list.record, &Liftable::of(&list.timelines, session.clock.now()))
}

/// Shows the list of each workload that has a record and something on its list.
async fn list_all(args: &SelectionArgs, session: &Session) -> CommandResult {
    let session = &session.snapshot();
    let Listed { items, unread } = records(session, args.all_namespaces).await?;
    let mut is_partial = !unread.is_empty();
    session.start_pod_informers(items.iter().map(|(owner, _)| &owner.workload));

    let reads = items.into_iter().map(async |(owner, stored)| {
        let list = Box::pin(async { DenyList::of(session, &owner.workload, stored?.record).await }).await;
        Ok((owner.workload, list))
    });
    let mut lists = BTreeMap::new();
    for (workload, list) in read_concurrently(reads).await? {
        match list {
            Ok(list) if list.is_empty(session.clock.now()) => {}
            Ok(list) => drop(lists.insert(workload, list)),
            Err(error) => {
                session.warn(&[format!("not checked: {}: {:#}", workload.label(true), error.error)]);
                is_partial = true;
            }
        }
    }

    let document = || {
        let items = lists.iter().map(|(workload, list)| json(session, workload, list));
        json!({"kind": "List", "items": items.collect::<Vec<_>>()})
    };
    let text = |wide, columns| {
        if lists.is_empty() && !is_partial {
            write_stderr(&format!("no revision is denied in {}\n", scope_name(args, session)));
        }
        let sections = lists.iter().map(|(workload, list)| {
            format!("{}\n{}", sanitize(&workload.label(true)), list.text(session, workload, wide, columns))
        });
        sections.collect::<Vec<_>>().join("\n")
    };
    show(session, document, text)?;
    Ok(if is_partial { Exit::PartiallyDone } else { Exit::Done })
}
