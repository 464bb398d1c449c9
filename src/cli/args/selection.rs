//! The arguments that select workloads, and the forms of them that each command takes.
//!
//! As in kubectl, names exclude `-l`, `--all` and `-A`, and a type alone narrows `-l` or `--all`. `workflows::selection`
//! turns these arguments into workloads.

use clap::{Arg, Args, ValueHint};
use clap_complete::ArgValueCompleter;

use super::git::FROM_GIT;
use super::selector::parse_selector;
use super::workload::{namespace_of, parse, validate_qualified};
use crate::cli::environment::working_directory;
use crate::core::model::workload::WorkloadKind;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::shell_quote;

/// The spellings of the type in `--from vpa` and `--from vpa/NAME`.
pub(crate) const VPA_TYPES: [&str; 3] = ["vpa", "verticalpodautoscaler", "verticalpodautoscalers"];

#[derive(Args, Clone, Debug, Default)]
pub struct SelectionArgs {
    /// The workloads, as [NAMESPACE/]TYPE/NAME or TYPE NAME
    #[arg(value_name = "TYPE/NAME", add = ArgValueCompleter::new(super::candidates::workloads))]
    pub workload: Vec<String>,
    /// Select the workloads that have these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", value_parser = parse_selector)]
    pub selector: Option<String>,
    /// Select every workload that has an unfinished run
    #[arg(long)]
    pub all: bool,
    /// Select workloads in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Recommendations: a file, directory, URL or - (stdin)
    ///
    /// May be repeated. Name workloads to select only those from the file.
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::AnyPath)]
    pub filename: Vec<String>,
    /// Process the directory used in -f recursively
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Read the values from git, vpa or vpa/NAME
    ///
    /// With git, takes the requests and limits that the checked-out branch changes, compared with the deployed branch.
    /// With vpa, uses the recommendation of each workload's own VerticalPodAutoscaler. With vpa/NAME, uses the
    /// VerticalPodAutoscaler with that name.
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<String>,
}

/// Describes a flag in the terms of one command.
pub(crate) fn with_help(flag: Arg, help: &'static str, details: &str) -> Arg {
    flag.help(help).long_help(format!("{help}\n\n{details}"))
}

/// `--from` for a command whose only source is the branch.
pub(crate) fn only_git(from: Arg, help: &'static str, details: &str) -> Arg {
    with_help(from, help, details).value_parser([FROM_GIT])
}

/// The operand of a command that shows one workload, or all.
pub(crate) fn one_or_all(workload: Arg) -> Arg {
    workload.help("The workload, as TYPE/NAME or TYPE NAME; defaults to all in the namespace")
}

/// One way to say which workloads are meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Names,
    Labels,
    All,
    Files,
    Git,
    OwnVpas,
    /// `--from vpa/NAME`, or a value that the loader refuses.
    OtherSource,
}

/// What a command takes.
pub(crate) struct Forms {
    ways: &'static [Way],
    /// The pairs in which the first narrows the second. Any other two ways exclude each other.
    pairs: &'static [(Way, Way)],
    /// `-A` needs one of these, unless the command takes an empty selection to mean everything.
    across_namespaces: &'static [Way],
    when_empty: WhenEmpty,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenEmpty {
    /// Only for a command that writes nothing to the cluster.
    Everything,
    Refused,
    /// The loader of recommendations refuses it, with an example.
    NoSource,
}

impl Way {
    const fn spelling(self) -> &'static str {
        match self {
            Self::Names => "a workload name",
            Self::Labels => "-l",
            Self::All => "--all",
            Self::Files => "-f",
            Self::Git => "--from git",
            Self::OwnVpas => "--from vpa",
            Self::OtherSource => "this value of --from",
        }
    }
}

impl Forms {
    /// `None` for a command that has no [`SelectionArgs`].
    pub(crate) fn of(command: &str) -> Option<Self> {
        use Way::{All, Files, Git, Labels, Names, OtherSource, OwnVpas};
        use WhenEmpty::{Everything, NoSource, Refused};
        const NAMES_IN_FILES: &[(Way, Way)] = &[(Names, Files)];
        const IN_ANY_SOURCE: &[(Way, Way)] = &[
            (Names, Files),
            (Names, Git),
            (Names, OwnVpas),
            (Names, OtherSource),
            (Labels, Files),
            (Labels, Git),
            (Labels, OwnVpas),
            (Labels, OtherSource),
        ];

        let new = |ways, pairs, across_namespaces, when_empty| Self { ways, pairs, across_namespaces, when_empty };
        Some(match command {
            "plan" | "rollout" | "job" => new(
                &[Names, Labels, Files, Git, OwnVpas, OtherSource],
                IN_ANY_SOURCE,
                &[Labels, Git, OwnVpas],
                NoSource,
            ),
            "export" | "revision" => new(&[Names, Files, Git, OwnVpas, OtherSource], IN_ANY_SOURCE, &[], NoSource),
            "adopt" => new(&[Names, Labels, All, Files, Git], NAMES_IN_FILES, &[All, Labels, Git], Refused),
            "rollback" => new(&[Names, Labels, Files, Git], &[(Names, Files), (Names, Git)], &[Labels, Git], Refused),
            "resume" | "abort" => new(&[Names, Labels, All, Files], NAMES_IN_FILES, &[All, Labels], Refused),
            "commit" => new(&[Names, Files, Git], &[(Names, Files), (Names, Git)], &[Git], Everything),
            "status" | "recommend" => new(&[Names, Labels], &[], &[Labels], Everything),
            "history" | "denied" | "report" => new(&[Names], &[], &[], Everything),
            _ => return None,
        })
    }

    /// Whether this is the clap ID of a flag of [`SelectionArgs`] that the command refuses, and so hides.
    pub(crate) fn lacks(&self, id: &str) -> bool {
        match id {
            "selector" => !self.ways.contains(&Way::Labels),
            "all" => !self.ways.contains(&Way::All),
            "all_namespaces" => !self.takes_all_namespaces(),
            "filename" | "recursive" => !self.ways.contains(&Way::Files),
            "from" => !self.ways.contains(&Way::Git),
            _ => false,
        }
    }

    fn takes_all_namespaces(&self) -> bool {
        !self.across_namespaces.is_empty() || self.when_empty == WhenEmpty::Everything
    }
}

/// `-l, --all or -f`.
fn alternatives(ways: &[Way]) -> String {
    let words = ways.iter().filter(|way| **way != Way::OtherSource).map(|way| way.spelling()).collect::<Vec<_>>();
    match words.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => words.concat(),
    }
}

impl SelectionArgs {
    pub(crate) fn of_files(filename: Vec<String>) -> Self {
        Self { filename, ..Self::default() }
    }

    pub(crate) fn is_git(&self) -> bool {
        self.from.as_deref() == Some(FROM_GIT)
    }

    /// `--from vpa` without the name of one.
    pub(crate) fn is_own_vpas(&self) -> bool {
        self.from.as_deref().is_some_and(|from| VPA_TYPES.contains(&from))
    }

    /// The types of a first word such as `deployments,sts`, if it narrows a list.
    pub(crate) fn kinds(&self) -> Option<Vec<WorkloadKind>> {
        let [types] = &self.workload[..] else { return None };
        let is_list = self.selector.is_some() || self.all || self.all_namespaces;
        let kind =
            |name| WorkloadKind::ALL.into_iter().chain([WorkloadKind::CronJob]).find(|kind| kind.is_spelled(name));
        types.split(',').map(kind).collect::<Option<_>>().filter(|_| is_list)
    }

    /// The words that name workloads.
    pub(crate) fn names(&self) -> &[String] {
        if self.kinds().is_some() { &[] } else { &self.workload }
    }

    /// Whether a name has the form `NAMESPACE/TYPE/NAME`.
    pub(crate) fn has_qualified_names(&self) -> bool {
        self.workload.iter().any(|word| namespace_of(word).is_some())
    }

    /// Whether `-A` or the names reach beyond `-n`, so that the output needs the namespace of each workload.
    pub(crate) fn shows_namespaces(&self) -> bool {
        self.all_namespaces || self.has_qualified_names()
    }

    /// Whether the command may read a branch for several namespaces, all of which its merge then changes.
    pub(crate) fn may_span_namespaces(&self) -> bool {
        let names_differ = self.workload.windows(2).any(|pair| namespace_of(&pair[0]) != namespace_of(&pair[1]));
        self.all_namespaces || (self.is_git() && names_differ)
    }

    /// Whether the cluster decides which workloads there are, so that the user cannot leave out one that is refused.
    pub(crate) fn is_listed(&self) -> bool {
        self.selector.is_some() || self.all || self.all_namespaces || (self.is_own_vpas() && self.workload.is_empty())
    }

    /// Whether no name, file or branch chooses the workloads.
    pub(crate) fn is_by_selector(&self) -> bool {
        self.is_listed() && self.names().is_empty() && self.filename.is_empty() && !self.is_git()
    }

    /// Whether a file, a branch or a list chooses the workloads, and no argument names them.
    pub(crate) fn is_implicit(&self) -> bool {
        self.names().is_empty() && (self.is_listed() || !self.filename.is_empty() || self.is_git())
    }

    pub(crate) fn may_select_several(&self) -> bool {
        // `TYPE NAME` is two words, but one workload. Only the syntax matters here, so any namespace will do.
        let names_several = self.workload.len() > 1 && parse(&self.workload, "default").is_err();
        names_several || !self.filename.is_empty() || self.is_implicit()
    }

    fn ways(&self) -> Vec<Way> {
        let source = match &self.from {
            None => None,
            Some(_) if self.is_git() => Some(Way::Git),
            Some(_) if self.is_own_vpas() => Some(Way::OwnVpas),
            Some(_) => Some(Way::OtherSource),
        };
        let ways = [
            (!self.names().is_empty()).then_some(Way::Names),
            self.selector.is_some().then_some(Way::Labels),
            self.all.then_some(Way::All),
            (!self.filename.is_empty()).then_some(Way::Files),
            source,
        ];
        ways.into_iter().flatten().collect()
    }

    /// Refuses a form that the command does not take.
    pub(crate) fn validate(&self, command: &str) -> CommandResult<()> {
        let Some(forms) = Forms::of(command) else { return Ok(()) };
        let ways = self.ways();
        let mut accepted = format!("select its workloads with {}", alternatives(forms.ways));
        if self.all && forms.when_empty == WhenEmpty::Everything {
            accepted = format!("leave out --all: `{command}` already takes every workload of the namespace");
        }

        if let Some(way) = ways.iter().find(|way| !forms.ways.contains(way)) {
            return Err(CommandError::usage(format!("{command} does not take {}", way.spelling())).hint(accepted));
        }
        for (index, first) in ways.iter().enumerate() {
            if let Some(second) = ways[index + 1..].iter().find(|second| !forms.pairs.contains(&(*first, **second))) {
                let message = format!("{} cannot be used with {}", first.spelling(), second.spelling());
                return Err(CommandError::usage(message).hint("omit one of them"));
            }
        }
        if self.recursive && self.filename.is_empty() && forms.when_empty != WhenEmpty::NoSource {
            return Err(CommandError::usage("-R requires -f with a directory"));
        }
        if ways.is_empty() && forms.when_empty == WhenEmpty::Refused {
            return Err(
                CommandError::usage(format!("{command} requires a workload, such as deployment/web")).hint(accepted)
            );
        }
        self.workload.iter().try_for_each(|word| validate_qualified(word))?;
        self.validate_kinds(command)?;
        if self.all_namespaces { validate_all_namespaces(command, &forms, &ways) } else { Ok(()) }
    }

    fn validate_kinds(&self, command: &str) -> CommandResult<()> {
        let Some(kinds) = self.kinds() else { return Ok(()) };
        let narrows_list = (self.selector.is_some() || self.all) && command != "status";
        let is_listed = |kind: &WorkloadKind| kind.rolls_out_template() && kind.is_resizable();
        if command == "recommend" || (narrows_list && kinds.iter().all(is_listed)) {
            return Ok(());
        }
        let message = format!("{command} cannot select by the type {:?} here", self.workload.concat());
        Err(CommandError::usage(message).hint("run the same command without the type, or name a workload as TYPE/NAME"))
    }

    /// Everything in the files, whatever names or labels select from them.
    pub(crate) fn only_files(&self) -> Self {
        Self { recursive: self.recursive, ..Self::of_files(self.filename.clone()) }
    }

    /// The flags with which another command reads the same files, without names; `None` for standard input, pipes, URLs and other sources.
    pub(crate) fn reusable_flags(&self) -> Option<String> {
        let mut paths = self.filename.iter().map(|file| working_directory().join(file));
        let is_reusable = !self.filename.is_empty()
            && paths.all(|path| (path.is_file() || path.is_dir()) && !path.starts_with("/dev/stdin"));
        is_reusable.then(|| self.only_files().file_flags())
    }

    /// The operands and flags that select the same recommendations in another command, each with a leading space.
    pub(crate) fn file_flags(&self) -> String {
        // A URL may contain credentials.
        let file =
            |file: &String| format!(" -f {}", if file.contains("://") { "URL".to_owned() } else { shell_quote(file) });
        let names = self.workload.iter().map(|word| format!(" {}", shell_quote(word)));
        names.chain(self.filename.iter().map(file)).chain(self.recursive.then(|| " -R".to_owned())).collect()
    }

    /// Like [`Self::reusable_flags`], if only labels select the workloads.
    pub(crate) fn label_flags(&self, namespace: &str) -> Option<String> {
        let selector = self.selector.as_ref().filter(|_| self.ways() == [Way::Labels])?;
        let types = self.workload.iter().map(|word| format!(" {}", shell_quote(word))).collect::<Vec<_>>().concat();
        let scope = if self.all_namespaces { "-A".to_owned() } else { format!("-n {namespace}") };
        Some(format!("{types} -l {} {scope}", shell_quote(selector)))
    }
}

fn validate_all_namespaces(command: &str, forms: &Forms, ways: &[Way]) -> CommandResult<()> {
    if !forms.takes_all_namespaces() {
        return Err(CommandError::usage(format!("{command} does not take -A")).hint("name the namespace with -n"));
    }
    if ways.contains(&Way::Names) {
        return Err(CommandError::usage("-A cannot be used with a workload name")
            .hint("omit -A, and name its namespace with -n or as NAMESPACE/TYPE/NAME"));
    }

    let is_everything = ways.is_empty() && forms.when_empty == WhenEmpty::Everything;
    if is_everything || ways.iter().any(|way| forms.across_namespaces.contains(way)) {
        return Ok(());
    }
    let error = CommandError::usage(format!("{command} takes -A only with {}", alternatives(forms.across_namespaces)));
    Err(if ways.contains(&Way::Files) { error.hint("omit -A: a file names its own namespaces") } else { error })
}
