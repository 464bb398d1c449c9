//! The connection flags that suggested commands repeat, so that they reach the same cluster as the same user when
//! pasted.
//!
//! Messages are built and stored without these flags. They are added when text is written for a person, and never to
//! data such as JSON, manifests or diffs. Commands are recognized by their text, so one in the `--reason` that `status`
//! shows gets the flags too.

use super::term::text::{sanitize, shell_quote};

const CONTEXT: &str = "--context";

/// The only boolean flag. Its value must follow an equals sign.
pub(crate) const INSECURE_SKIP_TLS_VERIFY: &str = "--insecure-skip-tls-verify";

/// The prefixes of the commands that messages suggest. The flags are inserted after the prefix, because kubectl accepts
/// no flag before the name of a plugin.
///
/// Deploy commands match only as the argument of `adopt`, because messages also quote the user's own deploy command.
/// `argocd` is absent, because it connects to the Argo CD server and not to the cluster.
const COMMANDS: [(&str, FlagSyntax); 12] = [
    ("kubectl kapr", FlagSyntax::Kubectl),
    ("kubectl argo rollouts", FlagSyntax::Kubectl),
    ("kubectl cluster-info", FlagSyntax::Kubectl),
    ("kubectl delete", FlagSyntax::Kubectl),
    ("kubectl describe", FlagSyntax::Kubectl),
    ("kubectl get", FlagSyntax::Kubectl),
    ("kubectl patch", FlagSyntax::Kubectl),
    ("kubectl rollout", FlagSyntax::Kubectl),
    ("kubectl set resources", FlagSyntax::Kubectl),
    (" | kubectl apply", FlagSyntax::Kubectl),
    (" -- flux reconcile", FlagSyntax::Kubectl),
    (" -- helm upgrade", FlagSyntax::Helm),
];

/// How a program names its connection flags.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FlagSyntax {
    Kubectl,
    Helm,
}

impl FlagSyntax {
    /// Translates the name of a kubectl flag. A flag that Helm lacks, such as `--cluster`, keeps its name, so that Helm
    /// rejects the command instead of deploying to another cluster.
    fn name(self, flag: &'static str) -> &'static str {
        match (self, flag) {
            (Self::Helm, CONTEXT) => "--kube-context",
            (Self::Helm, "--server") => "--kube-apiserver",
            (Self::Helm, "--token") => "--kube-token",
            (Self::Helm, "--as") => "--kube-as-user",
            (Self::Helm, "--as-group") => "--kube-as-group",
            (Self::Helm, "--certificate-authority") => "--kube-ca-file",
            (Self::Helm, "--tls-server-name") => "--kube-tls-server-name",
            (Self::Helm, INSECURE_SKIP_TLS_VERIFY) => "--kube-insecure-skip-tls-verify",
            _ => flag,
        }
    }
}

/// The connection flags that the user passed, without secrets.
#[derive(Clone, Debug, Default)]
pub struct ConnectionFlags {
    context: Option<String>,
    /// The kubectl name and the value of every other flag.
    others: Vec<(&'static str, String)>,
}

impl ConnectionFlags {
    pub(crate) const fn new(context: Option<String>, others: Vec<(&'static str, String)>) -> Self {
        Self { context, others }
    }

    /// The same flags with another context.
    pub(crate) fn with_context(&self, context: Option<&str>) -> Self {
        Self::new(context.map(str::to_owned), self.others.clone())
    }

    /// The flags for a fleet member whose context is `context`. `--context` is included only if the user named a
    /// context on the command line.
    pub(crate) fn for_member(&self, context: Option<&str>) -> Self {
        self.with_context(context.filter(|_| self.context.is_some()))
    }

    /// The flags as shell words, each with a leading space.
    pub(crate) fn arguments(&self, syntax: FlagSyntax) -> String {
        let context = self.context.iter().map(|context| (CONTEXT, context));
        let flags = context.chain(self.others.iter().map(|(flag, value)| (*flag, value)));
        let arguments = flags.map(|(flag, value)| {
            let separator = if flag == INSECURE_SKIP_TLS_VERIFY { '=' } else { ' ' };
            format!(" {}{separator}{}", syntax.name(flag), sanitize(&shell_quote(value)))
        });
        arguments.collect::<Vec<_>>().concat()
    }

    /// Adds the flags to the commands that `text` suggests. A command that already has these flags or a context is
    /// unchanged. In a fleet, the member's flags are added first, so its context takes precedence over the fleet's.
    pub(crate) fn add_to(&self, text: &str) -> String {
        let mut insertions = Vec::new();
        for (command, syntax) in COMMANDS {
            for (start, _) in text.match_indices(command) {
                let (end, arguments) = (start + command.len(), self.arguments(syntax));
                let rest = &text[end..];
                let is_longer_word = rest.starts_with(char::is_alphanumeric);
                let has_flags =
                    rest.starts_with(&arguments) || rest.starts_with(&format!(" {} ", syntax.name(CONTEXT)));
                let needs_no_cluster = rest.starts_with(" completion");
                if !is_longer_word && !has_flags && !needs_no_cluster {
                    insertions.push((end, arguments));
                }
            }
        }
        insertions.sort_unstable();
        let mut out = text.to_owned();
        // From the end, so that an insertion does not move the remaining positions.
        for (at, arguments) in insertions.iter().rev() {
            out.insert_str(*at, arguments);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn flags(context: Option<&str>, others: &[(&'static str, &str)]) -> ConnectionFlags {
        let others = others.iter().map(|(flag, value)| (*flag, (*value).to_owned()));
        ConnectionFlags::new(context.map(str::to_owned), others.collect())
    }

    #[rstest]
    #[case("`kubectl kapr abort`, kubectl get pods", "`kubectl kapr --context a abort`, kubectl get --context a pods")]
    #[case("kubectl argo rollouts promote", "kubectl argo rollouts --context a promote")]
    #[case("`kubectl cluster-info`", "`kubectl cluster-info --context a`")]
    #[case("kubectl delete --context b pod", "kubectl delete --context b pod")]
    #[case("kubectl kapr completion install", "kubectl kapr completion install")]
    #[case("kubectl gets what kubectl can", "kubectl gets what kubectl can")]
    #[case("adopt -- helm upgrade RELEASE", "adopt -- helm upgrade --kube-context a RELEASE")]
    #[case("adopt -- flux reconcile kustomization", "adopt -- flux reconcile --context a kustomization")]
    #[case("cat a | kubectl apply -f -", "cat a | kubectl apply --context a -f -")]
    #[case("adopt -- argocd app sync", "adopt -- argocd app sync")]
    #[case("`helm upgrade web` failed", "`helm upgrade web` failed")]
    fn suggested_commands_get_the_context(#[case] text: &str, #[case] want: &str) {
        assert_eq!(flags(Some("a"), &[]).add_to(text), want);
        assert_eq!(ConnectionFlags::default().add_to(text), text);
    }

    #[test]
    fn flags_are_quoted_translated_and_added_once() {
        let flags = flags(None, &[("--kubeconfig", "a b"), ("--as", "eve"), (INSECURE_SKIP_TLS_VERIFY, "true")]);
        let want = "kubectl kapr --kubeconfig 'a b' --as eve --insecure-skip-tls-verify=true adopt -- \
                    helm upgrade --kubeconfig 'a b' --kube-as-user eve --kube-insecure-skip-tls-verify=true web";
        assert_eq!(flags.add_to("kubectl kapr adopt -- helm upgrade web"), want);
        assert_eq!(flags.add_to(want), want);
    }

    #[rstest]
    #[case::named(Some("CONTEXT"), "kubectl get --context eu --as eve pods")]
    #[case::current(None, "kubectl get --as eve pods")]
    fn a_fleet_member_has_its_own_context(#[case] context: Option<&str>, #[case] want: &str) {
        let fleet = flags(context, &[("--as", "eve")]);
        assert_eq!(fleet.add_to(&fleet.for_member(Some("eu")).add_to("kubectl get pods")), want);
    }
}
