//! The questions about a source at the terminal.

use std::fmt::Write as _;

use super::selection::workload_label;
use crate::cli::ui::confirm::ask_interruptibly;
use crate::cli::ui::streams::{note, stderr_columns};
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::render::term::text::{sanitize, wrap_hanging};
use crate::repository::{CONFIG_FILE, Offer};
use crate::workflows::source_answers::describe;

/// Before the lines about one answer.
const INDENT: &str = "     ";

/// `None` if the user chooses nothing.
pub(super) async fn ask_for_source<'a>(
    workload: &WorkloadRef,
    offers: &'a [Offer],
) -> CommandResult<Option<&'a Offer>> {
    let Some(first) = offers.first() else { return Ok(None) };
    if let Some(field) = first.variable_field {
        let question = format!(
            "The {field} of {} is a variable. Does it serve only namespace {} of this cluster, and no other environment?",
            first.answer, workload.namespace
        );
        return Ok(is_affirmed(&question).await?.then_some(first));
    }

    let mut preface = list(workload, offers, stderr_columns());
    loop {
        let answer = ask_interruptibly(std::mem::take(&mut preface) + "Number, or Enter for none of these: ").await?;
        if answer.is_empty() {
            note("to name another source, pass --file, --values-file or --environment");
            return Ok(None);
        }

        let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let Some(offer) = index.and_then(|index| offers.get(index)) else {
            preface = format!("That is not a number from 1 to {}.\n", offers.len());
            continue;
        };
        let Some(workload) = &offer.refuted_by else { return Ok(Some(offer)) };
        let doubt = format!("{workload} fits another candidate better. Does this cluster deploy {}?", offer.answer);
        if is_affirmed(&doubt).await? {
            return Ok(Some(offer));
        }
    }
}

pub(super) async fn ask_to_replace(sources: &str) -> CommandResult<bool> {
    is_affirmed(&format!("{CONFIG_FILE} has {sources} for another cluster. Does this cluster replace that one?")).await
}

async fn is_affirmed(question: &str) -> CommandResult<bool> {
    let question = wrap_hanging(&sanitize(&format!("{question} [y/N]")), stderr_columns());
    Ok(matches!(ask_interruptibly(format!("{question} ")).await?.as_str(), "y" | "yes"))
}

fn list(workload: &WorkloadRef, offers: &[Offer], columns: usize) -> String {
    let question = format!("What does this cluster deploy for {}?", workload_label(workload));
    let mut text = format!("\n{}\n", wrap_hanging(&sanitize(&question), columns));

    let indented = |line: &str| {
        wrap_hanging(&sanitize(line), columns.saturating_sub(INDENT.len())).replace('\n', &format!("\n{INDENT}"))
    };
    for (number, offer) in (1..).zip(offers) {
        let _ = writeln!(text, "  {number}) {}", indented(&offer.answer.to_string()));
        let _ = writeln!(text, "{INDENT}{}", indented(&describe(offer)));
    }
    let _ = writeln!(text, "The answer will be committed in {CONFIG_FILE}.");
    text
}
