//! Asks for consent before local credentials are sent to a Prometheus from a record or a downloaded recommendation.

use crate::cli::environment::Scope;
use crate::cli::session::Session;
use crate::cli::ui::confirm::{can_prompt, confirm};
use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::metrics::Metrics;
use crate::metrics::trust::CredentialUse;
use crate::metrics::trust::{credential_uses, flags};
use crate::render::term::text::shell_quote;

/// Receives warnings: stderr, or the fleet's event stream.
pub(crate) type Warn<'a> = &'a (dyn Fn(&[Hint]) + Sync);

/// Allows local credentials to be sent only to a Prometheus that the user has named or confirmed.
#[derive(Clone, Copy)]
pub(crate) struct CredentialGuard<'a> {
    pub session: &'a Session,
    /// The settings that the user named in flags or in a local file. They need no confirmation.
    pub trusted_source: Option<&'a PrometheusSource>,
    /// `--yes` suppresses the prompt but confirms nothing, so an unconfirmed destination is refused.
    pub yes: bool,
    pub warn: Warn<'a>,
}

impl CredentialGuard<'_> {
    /// The Prometheus client for the analysis of a run, if it needs one.
    pub(crate) fn metrics(
        self,
        analysis: &AnalysisPolicy,
        workload: &WorkloadRef,
    ) -> CommandResult<Option<Box<dyn Metrics>>> {
        (self.warn)(analysis.prometheus.inline_secret_warning().map(Hint::from).as_slice());
        let metrics = self.session.preflight().metrics(analysis, &workload.namespace);
        let metrics = metrics.map_err(|error| CommandError::refused(error.to_string()))?;
        if metrics.is_some() {
            self.authorize(&analysis.prometheus, &format!("the record of {workload}"))?;
        }
        Ok(metrics)
    }

    /// For a query that is not worth a question.
    pub(crate) fn if_trusted(self, source: &PrometheusSource) -> Option<PrometheusSource> {
        self.uses_of(source).iter().all(|usage| self.is_confirmed(usage)).then(|| source.clone())
    }

    fn uses_of(self, source: &PrometheusSource) -> Vec<CredentialUse> {
        credential_uses(source, self.trusted_source, &self.session.connection.server_url)
    }

    fn is_confirmed(self, usage: &CredentialUse) -> bool {
        let is_named = self.trusted_source.is_some_and(|named| self.uses_of(named).contains(usage));
        is_named || Scope::current().trusted.contains(usage)
    }

    /// Passes if the user has named or confirmed each credential together with its destination, now or earlier.
    /// `origin` tells the user where `source` comes from.
    pub(crate) fn authorize(self, source: &PrometheusSource, origin: &str) -> CommandResult<()> {
        let required = self.uses_of(source);
        let trusted = &Scope::current().trusted;
        let untrusted = required.iter().filter(|usage| !self.is_confirmed(usage));
        let unconfirmed = untrusted.map(|usage| usage.credential.as_str()).collect::<Vec<_>>().join(", ");
        // All uses have the same destination.
        if let Some(first) = required.first().filter(|_| !unconfirmed.is_empty()) {
            let unverified = if source.insecure_skip_tls_verify { " without TLS verification" } else { "" };
            let transfer = format!("{unconfirmed} from this machine to {}{unverified}", first.destination);
            let prompt = format!("Send {transfer}? The settings come from {origin}, which others may be able to edit.");
            if self.yes || !can_prompt() || !confirm(&prompt, false)? {
                let flags = flags(source).iter().map(|flag| shell_quote(flag)).collect::<Vec<_>>().join(" ");
                return Err(CommandError::refused(format!(
                    "{origin} would send {transfer}, which you have not confirmed"
                ))
                .hint(format!("if you trust this destination, add: {flags}")));
            }
        }
        // Remembers the consent for later commands, such as `resume`.
        if let Some(error) = required.iter().filter_map(|usage| trusted.insert(usage).err()).next_back() {
            (self.warn)(&[format!(
                "cannot write to ~/.kube/kapr, so resume will need the Prometheus flags again: {error}"
            )
            .into()]);
        }
        Ok(())
    }
}
