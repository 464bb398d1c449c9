//! The connection flags that suggested commands repeat, so that they reach the same cluster as the same user when
//! pasted.
//!
//! They are added when text is written for a person, and never to data such as JSON, manifests or diffs. Only the typed
//! commands of a [`Hint`] get them: text is never searched.
//!
//! A `helm` command keeps a flag that Helm lacks, such as `--cluster`, so that it fails instead of deploying to another
//! cluster. `argocd` commands get no flags.

use super::term::style::{Line, TextStyle};
use super::term::text::{sanitize, shell_quote};
use crate::core::model::suggestion::{BranchArgs, Hint, Program, Purpose, Suggestion};

/// The label of [`ConnectionFlags::without_git`].
pub(crate) const WITHOUT_GIT: &str = "without git";
const CONTEXT: &str = "--context";

/// The only boolean flag. Its value must follow an equals sign.
pub(crate) const INSECURE_SKIP_TLS_VERIFY: &str = "--insecure-skip-tls-verify";

/// Translates the name of a kubectl flag. A flag that Helm lacks, such as `--cluster`, keeps its name, so that Helm
/// rejects the command instead of deploying to another cluster.
fn flag_name(program: Program, flag: &'static str) -> &'static str {
    match (program, flag) {
        (Program::Helm, CONTEXT) => "--kube-context",
        (Program::Helm, "--server") => "--kube-apiserver",
        (Program::Helm, "--token") => "--kube-token",
        (Program::Helm, "--as") => "--kube-as-user",
        (Program::Helm, "--as-group") => "--kube-as-group",
        (Program::Helm, "--certificate-authority") => "--kube-ca-file",
        (Program::Helm, "--tls-server-name") => "--kube-tls-server-name",
        (Program::Helm, INSECURE_SKIP_TLS_VERIFY) => "--kube-insecure-skip-tls-verify",
        _ => flag,
    }
}

/// The connection flags that the user passed, without secrets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConnectionFlags {
    context: Option<String>,
    /// The kubectl name and the value of every other flag.
    others: Vec<(&'static str, String)>,
    /// That of `-n`, for the suggestions that name none.
    namespace: Option<String>,
    branch: BranchArgs,
    /// The command runs outside a git work tree, where a suggested `commit` would fail.
    lacks_repository: bool,
    /// The flags whose values the environment already has, each with a leading space.
    of_environment: Option<String>,
}

impl ConnectionFlags {
    pub(crate) const fn new(context: Option<String>, others: Vec<(&'static str, String)>) -> Self {
        Self {
            context,
            others,
            namespace: None,
            branch: BranchArgs { checkout: String::new(), require_canary: false, all_namespaces: false },
            lacks_repository: false,
            of_environment: None,
        }
    }

    pub(crate) fn in_namespace(self, namespace: Option<String>) -> Self {
        Self { namespace, ..self }
    }

    pub(crate) fn with_branch(self, branch: BranchArgs) -> Self {
        Self { branch, ..self }
    }

    /// `--repo` and `--offline`, for a suggested `commit`.
    pub(crate) fn checkout(&self) -> &str {
        &self.branch.checkout
    }

    /// The one that `-n` names.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    pub(crate) fn lacking_repository(self, lacks_repository: bool) -> Self {
        Self { lacks_repository, ..self }
    }

    pub(crate) fn omitting(self, of_environment: Option<String>) -> Self {
        Self { of_environment, ..self }
    }

    /// The alternative to a suggested `commit`, if that cannot run here.
    pub(crate) fn without_git(&self, commit: &Suggestion) -> Option<Suggestion> {
        if self.lacks_repository { commit.without_git() } else { None }
    }

    /// Whether a person is shown the command. Git can have rolled-back values only if a tool deploys the workload from
    /// it, or if the user works in a repository.
    pub(crate) fn is_useful(&self, command: &Suggestion) -> bool {
        command.purpose != Purpose::IfCommitted || !self.lacks_repository || command.is_managed()
    }

    /// Like [`Suggestion::merge`], unless that would lose the Helm upgrade that stands in for a `commit`.
    pub(crate) fn merge(&self, known: &mut Suggestion, other: &Suggestion) -> bool {
        let has_upgrade = [&*known, other].into_iter().filter_map(|one| self.without_git(one)).any(|one| one.deploys());
        !has_upgrade && known.merge(other)
    }

    /// The same flags with another context.
    pub(crate) fn with_context(&self, context: Option<&str>) -> Self {
        Self { context: context.map(str::to_owned), ..self.clone() }
    }

    /// For the text of a pull request, whose readers have other files and credentials.
    pub(crate) fn only_context(&self) -> Self {
        Self::new(self.context.clone(), Vec::new())
    }

    /// The same flags with a placeholder for the context.
    pub(crate) fn for_any_context(&self) -> Self {
        self.with_context(Some("CONTEXT"))
    }

    /// The flags for a fleet member, with its `context` if that is known. `--context` is included only if the user named
    /// a context on the command line.
    pub(crate) fn for_member(&self, context: Option<&str>) -> Self {
        self.with_context(self.context.as_deref().map(|own| context.unwrap_or(own)))
    }

    /// The flags as shell words, each with a leading space.
    fn arguments(&self, program: Program) -> String {
        // `argocd` connects to the Argo CD server, and not to the cluster.
        if program == Program::ArgoCd {
            return String::new();
        }
        let context = self.context.iter().map(|context| (CONTEXT, context));
        let flags = context.chain(self.others.iter().map(|(flag, value)| (*flag, value)));
        let arguments = flags.map(|(flag, value)| {
            let separator = if flag == INSECURE_SKIP_TLS_VERIFY { '=' } else { ' ' };
            format!(" {}{separator}{}", flag_name(program, flag), sanitize(&shell_quote(value)))
        });
        arguments.collect::<Vec<_>>().concat()
    }

    /// A sanitized hint or suggestion, with these flags.
    pub(crate) fn hint_line(&self, hint: impl Into<Hint>) -> Line {
        self.line(hint.into().in_default_namespace(self.namespace.as_ref()).on_branch(&self.branch))
    }

    /// A sanitized warning, notice or reason. Unlike [`Self::hint_line`], it adds no namespace or checkout.
    pub(crate) fn line(&self, message: impl Into<Hint>) -> Line {
        let message =
            self.of_environment.iter().fold(message.into(), |message: Hint, flags| message.without_flags(flags));
        let spans = message.spans(&|program| self.arguments(program));
        spans.into_iter().fold(Line::new(), |line, span| {
            let style = if span.is_command { TextStyle::Command } else { TextStyle::Plain };
            line.with(style, sanitize(&span.text).into_owned())
        })
    }

    /// [`Self::hint_line`] for text that is never wrapped.
    pub(crate) fn show(&self, hint: impl Into<Hint>) -> String {
        self.hint_line(hint).to_plain()
    }

    /// [`Self::line`] for text that is never wrapped.
    pub(crate) fn message(&self, message: impl Into<Hint>) -> String {
        self.line(message).to_plain()
    }

    pub(crate) fn messages(&self, messages: impl IntoIterator<Item = impl Into<Hint>>) -> Vec<String> {
        messages.into_iter().map(|message| self.message(message)).collect()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::suggestion::{Suggestion, hint};
    use crate::core::model::suggestion::{deploy_command, drop_blocked};
    use crate::core::model::workload::managed_by::{Deployer, ManagedBy};

    fn flags(context: Option<&str>, others: &[(&'static str, &str)]) -> ConnectionFlags {
        let others = others.iter().map(|(flag, value)| (*flag, (*value).to_owned()));
        ConnectionFlags::new(context.map(str::to_owned), others.collect())
    }

    #[rstest]
    #[case(Suggestion::kapr("adopt").reading_git().with_flags(" --hold"), "kubectl kapr adopt --from git --offline --require-canary --hold")]
    #[case(Suggestion::kapr("rollback").reading_git(), "kubectl kapr rollback --from git --offline")]
    #[case(
        drop_blocked("shop", true),
        "kubectl kapr commit -n shop --from git --offline --require-canary --drop-blocked"
    )]
    #[case(Suggestion::kapr("adopt").with_flags(" --all"), "kubectl kapr adopt --all")]
    fn a_command_that_reads_the_branch_repeats_the_checkout(#[case] own: Suggestion, #[case] want: &str) {
        let flags = ConnectionFlags::default().with_branch(strict_and_offline());
        assert_eq!(flags.show(own), want);
    }

    #[rstest]
    #[case(Suggestion::kapr("plan").reading_git(), "kubectl kapr --context a plan --from git")]
    #[case(Suggestion::kubectl("rollout").operand("resume"), "kubectl rollout --context a resume")]
    #[case(Suggestion::of(Program::ArgoRollouts, "promote"), "kubectl argo rollouts --context a promote")]
    fn a_message_gets_only_the_connection_flags(#[case] command: Suggestion, #[case] want: &str) {
        let flags = flags(Some("a"), &[]).in_namespace(Some("shop".into())).with_branch(strict_and_offline());
        assert_eq!(flags.message(command), want);
    }

    #[rstest]
    #[case(ManagedBy::Helm, "helm upgrade --kube-context a shop CHART")]
    #[case(ManagedBy::Flux, "flux reconcile --context a kustomization shop --with-source")]
    #[case(ManagedBy::ArgoCd, "argocd app sync shop")]
    fn each_program_gets_its_own_flags(#[case] tool: ManagedBy, #[case] want: &str) {
        let adopt = Suggestion::kapr("adopt").in_namespace("shop").running(deploy_command(&deployer(tool)));
        assert_eq!(flags(Some("a"), &[]).show(adopt), format!("kubectl kapr --context a adopt -n shop -- {want}"));
    }

    #[rstest]
    #[case(" --verify --prometheus-url http://a", " --verify")]
    #[case(" --prometheus-url http://a --yes", " --yes")]
    #[case(" --prometheus-url http://ab", " --prometheus-url http://ab")]
    #[case(" --prometheus-url http://a --prometheus-label a=b", " --prometheus-url http://a --prometheus-label a=b")]
    fn a_hint_does_not_repeat_the_environment(#[case] own: &str, #[case] want: &str) {
        let flags = ConnectionFlags::default().omitting(Some(" --prometheus-url http://a".to_owned()));
        assert_eq!(flags.show(Suggestion::kapr("status").with_flags(own)), format!("kubectl kapr status{want}"));
    }

    #[test]
    fn only_the_commands_of_a_hint_get_flags() {
        let hint = hint!["`kubectl kapr abort` failed: ", Suggestion::kubectl("top").operand("pod")];
        assert_eq!(serde_json::json!(hint), "`kubectl kapr abort` failed: kubectl top pod");
        assert_eq!(flags(Some("a"), &[]).show(hint), "`kubectl kapr abort` failed: kubectl top --context a pod");
    }

    #[test]
    fn flags_are_quoted_translated_and_added_once() {
        let flags = flags(None, &[("--kubeconfig", "a b"), ("--as", "eve"), (INSECURE_SKIP_TLS_VERIFY, "true")]);
        let want = "kubectl kapr --kubeconfig 'a b' --as eve --insecure-skip-tls-verify=true adopt -- \
                    helm upgrade --kubeconfig 'a b' --kube-as-user eve --kube-insecure-skip-tls-verify=true shop CHART \
                    --reuse-values -f FILE";
        assert_eq!(flags.show(Suggestion::kapr("adopt").deploying_with(Some(&deployer(ManagedBy::Helm)))), want);
        assert_eq!(flags.message(want), want);
    }

    #[rstest]
    #[case::named(Some("CONTEXT"), "kubectl delete --context eu --as eve pods")]
    #[case::current(None, "kubectl delete --as eve pods")]
    fn a_fleet_member_has_its_own_context(#[case] context: Option<&str>, #[case] want: &str) {
        let fleet = flags(context, &[("--as", "eve")]);
        assert_eq!(fleet.for_member(Some("eu")).message(Suggestion::kubectl("delete").operand("pods")), want);
    }

    fn strict_and_offline() -> BranchArgs {
        BranchArgs { checkout: " --offline".to_owned(), require_canary: true, all_namespaces: false }
    }

    fn deployer(tool: ManagedBy) -> Deployer {
        Deployer { tool, kind: "Kustomization", name: Some("shop".to_owned()), namespace: None }
    }

    #[test]
    fn a_suggestion_without_a_namespace_gets_that_of_the_command_line() {
        let flags = ConnectionFlags { namespace: Some("shop".to_owned()), ..ConnectionFlags::default() };
        assert_eq!(flags.show(Suggestion::kapr("check").with_flags(" --grant")), "kubectl kapr check -n shop --grant");
        assert_eq!(flags.show(Suggestion::kapr("status").in_all_namespaces()), "kubectl kapr status -A");
        assert_eq!(flags.show(Suggestion::kapr("status").in_namespace("pay")), "kubectl kapr status -n pay");
    }
}
