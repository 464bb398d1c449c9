//! The message of an error, with the commands that it suggests.

use super::CommandError;
use crate::cluster::ClusterError;
use crate::core::model::suggestion::Hint;
use crate::core::preflight::error::PreflightError;

/// An error that is only a sentence.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.to_data())]
pub(super) struct Message(pub Hint);

impl CommandError {
    /// The error and its causes in one line. Unlike the `Display` of `error`, it keeps their commands.
    pub(crate) fn message(&self) -> Hint {
        Hint::join(self.causes(), ": ")
    }

    /// Outermost first. Only the innermost can suggest a command.
    pub(super) fn causes(&self) -> Vec<Hint> {
        let mut causes = self.error.chain().map(|cause| Hint::from(cause.to_string())).collect::<Vec<_>>();
        let innermost = self
            .error
            .downcast_ref::<Message>()
            .map(|message| message.0.clone())
            .or_else(|| self.error.downcast_ref::<PreflightError>().map(Hint::from))
            .or_else(|| self.error.downcast_ref().map(ClusterError::message));
        if let Some(innermost) = innermost {
            causes.pop();
            causes.push(innermost);
        }
        causes
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::suggestion::Suggestion;
    use crate::core::preflight::error::AdoptionError;
    use crate::core::testing::workload;
    use crate::render::connection_flags::ConnectionFlags;

    fn reason() -> Hint {
        Suggestion::kapr("status").into()
    }

    fn refused_adoption() -> PreflightError {
        let error = AdoptionError::AdoptionRefused { workload: workload("").reference, reason: reason() };
        PreflightError::Adoption(Box::new(error))
    }

    #[rstest]
    #[case(CommandError::refused(reason()), "")]
    #[case(refused_adoption().into(), "deployment/api ")]
    #[case(ClusterError::Forbidden { operation: "no".into(), reason: reason() }.into(), "no: ")]
    fn a_wrapped_error_keeps_its_command(#[case] error: CommandError, #[case] lead: &str) {
        let flags = ConnectionFlags::new(Some("a".into()), Vec::new());
        let shown = flags.message(error.in_namespace("shop").message());
        assert_eq!(shown, format!("in namespace shop: {lead}kubectl kapr --context a status"));
    }
}
