//! The refusal for the workloads whose source cannot be read, or is not known.

use std::collections::BTreeSet;

use super::deployed::Problem;
use super::{MAX_NAMES, Survey};
use crate::core::base::name_list::name_list;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandError;

impl Survey {
    /// Names the workloads, grouped by the reason.
    pub(super) fn unreadable_error(&self) -> Option<CommandError> {
        let (unknown, others): (Vec<_>, Vec<_>) =
            self.unreadable.iter().partition(|(_, problem)| problem.question.is_some());
        let mut problems = Vec::<&Problem>::new();
        for (_, problem) in &others {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }

        let names = |affected: &mut dyn Iterator<Item = &&(WorkloadRef, Problem)>| {
            name_list(affected.map(|(workload, _)| workload.label(self.has_namespaces())), MAX_NAMES)
        };
        let mut messages = Vec::new();
        for problem in &problems {
            let names = names(&mut others.iter().filter(|(_, own)| own == *problem));
            messages.push(format!("cannot read the values of {names} from git: {}", problem.message));
        }
        let mut hints = Vec::from_iter(problems.iter().map(|problem| problem.hint.clone()).collect::<BTreeSet<_>>());

        let questions = unknown.iter().filter_map(|(_, problem)| problem.question.as_ref()).collect::<Vec<_>>();
        if let Some((first, commands)) = questions.first() {
            let names = names(&mut unknown.iter());
            messages.push(format!("the branch changes resources in files that may deploy {names}, and {first}"));
            hints.extend(commands.hints(&questions.iter().map(|(question, _)| &**question).collect::<Vec<_>>()));
            hints.push("push the commit that saves the answer, and then repeat this command".into());
        }

        let error = (!messages.is_empty()).then(|| CommandError::refused(messages.join("; ")))?;
        Some(hints.into_iter().fold(error, CommandError::hint))
    }
}
