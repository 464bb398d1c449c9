//! The tracked files that refer to an edited file, and that kapr does not render: scripts, Makefiles, CI workflows and
//! the configuration of other deploy tools.
//!
//! A render cannot show that a script overwrites the edited file, or deploys it to another environment too. kapr
//! therefore searches the tracked files for the edited file, its directory, its chart and the kustomizations that read
//! it. Each file is read on its own and only as text, so a verdict says what that file appears to do. The verdicts are
//! more lenient if Argo CD or Flux names the workload's source, because kapr then knows what deploys the workload.
//!
//! For example, kapr is about to edit `k8s/web.yaml` for the namespace `shop`. A script with
//! `kubectl apply -n staging -f k8s` makes kapr refuse the edit, while `yamllint k8s` is ignored.

mod action;
mod destination;
mod helmfile;
mod kind;
mod listing;
mod output_syntax;
mod outputs;
mod paths;
mod shell;
pub(super) mod stages;
mod statement;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::action::{Action, helm_values};
use self::destination::Destination;
use self::kind::Kind;
use self::output_syntax::Output;
use self::outputs::ScriptOutputs;
use self::paths::{Match, Reference};
use self::statement::{PARAMETER, Statement, Text, VARIABLE};
use super::discovery::catalog::Catalog;
use super::discovery::helmfile::DEFAULT_ENVIRONMENT;
use super::files::{ancestors, base_name, folder};
use super::identify::Scope;
use super::identify::installed::are_installed;

use super::render::build::{Build, ChartSource, HelmBuild};
use super::render::helm::user_values;

/// What a consumer appears to do with the edited file, least serious first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Usage {
    Reads,
    /// It may be what deploys this workload, or it may deploy the file elsewhere.
    MayDeploy,
    /// It writes a path with a variable, which may stand for the file.
    MayWrite,
    DeploysElsewhere,
    /// It replaces the file with a download. Unlike generated output, that has no source here.
    Downloads,
    Writes,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Consumer {
    pub file: String,
    pub line: usize,
    pub usage: Usage,
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} of {}", self.line, self.file)
    }
}

/// What an edit does to the output of a build.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EditReach {
    Changed,
    Unchanged,
    /// The build cannot be rendered, or is not another environment's.
    Unknown,
}

/// The files that may be consumers.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    texts: Vec<Text>,
    pub outputs: ScriptOutputs,
}

impl Consumers {
    pub(crate) fn read(catalog: &Catalog) -> Self {
        let text = |file: &str| kind::read(catalog, file).map(|(kind, text)| Text::new(file, kind, &text));
        let texts = catalog.files.under("").filter_map(text).collect::<Vec<_>>();
        let scripts = texts.iter().filter(|text| text.kind == Kind::Script);
        let outputs = ScriptOutputs::scan(scripts.map(|script| (script.file.as_str(), script.text.as_str())));
        Self { texts, outputs }
    }

    /// Whether a script deploys a helmfile without naming an environment.
    pub(crate) fn deploys_default_environment(&self, root: &str) -> bool {
        let scripts = self.texts.iter().filter(|text| text.kind == Kind::Script);
        scripts.flat_map(|text| helmfile::commands(text, root)).any(|command| command.environment.is_none())
    }

    /// The consumers of `file`, each with its most serious use. `differs` tells what the edit does to a build.
    pub(crate) fn of(&self, scope: Scope<'_>, file: &str, differs: &dyn Fn(&Build) -> EditReach) -> Vec<Consumer> {
        let edited = EditedFile::new(scope, file, differs);
        let names = edited.names();
        let mut uses = Vec::new();
        // An input of the source is no consumer. A helmfile is, because its hooks are commands that kapr does not render.
        let is_rendered = |file: &String| {
            edited.own_inputs.contains(file) && !scope.subject.catalog.helmfiles.state_files.contains(file)
        };
        for text in self.texts.iter().filter(|text| text.file != file && !is_rendered(&text.file)) {
            for statement in text.statements(&names) {
                uses.extend(edited.usage(text, &statement).map(|(usage, destination)| {
                    (Consumer { file: text.file.clone(), line: statement.line + 1, usage }, destination)
                }));
            }
        }
        for text in self.texts.iter().filter(|text| text.kind == Kind::Script) {
            uses.extend(edited.helmfile_deployments(text));
        }
        // Of two commands that deploy the file to different places, at most one is for this environment.
        let destinations = uses.iter().filter_map(|(_, destination)| destination.clone()).collect::<Vec<_>>();
        let is_conflicting = |one: &Destination| destinations.iter().any(|other| one.differs_from(other));
        if uses.iter().all(|(consumer, _)| consumer.usage != Usage::DeploysElsewhere)
            && let Some((consumer, _)) = uses.iter_mut().rfind(|(_, place)| place.as_ref().is_some_and(is_conflicting))
        {
            consumer.usage = Usage::DeploysElsewhere;
        }
        let mut by_file = BTreeMap::<String, Consumer>::new();
        for (consumer, _) in uses {
            if by_file.get(&consumer.file).is_none_or(|known| known.usage < consumer.usage) {
                by_file.insert(consumer.file.clone(), consumer);
            }
        }
        by_file.into_values().collect()
    }
}

impl Catalog {
    /// Whether a script has the name of this file.
    pub(crate) fn is_named_by_script(&self, file: &str) -> bool {
        let name = base_name(file);
        self.named_by_scripts.get_or_compute(name.to_owned(), || {
            let mut texts = self.files.under("").filter_map(|other| kind::read(self, other));
            texts.any(|(kind, text)| kind == Kind::Script && text.contains(name))
        })
    }
}

/// A path through which a command reads the edited file.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Route {
    File,
    Chart,
    /// Holds the kustomization file.
    Kustomization(String),
    Directory,
    /// A directory further up, which counts only for a command that descends into it.
    Ancestor,
}

struct EditedFile<'a> {
    scope: Scope<'a>,
    differs: &'a dyn Fn(&Build) -> EditReach,
    routes: Vec<(String, Route)>,
    /// The files that this workload is rendered from.
    own_inputs: BTreeSet<String>,
    own_destination: Destination,
}

impl<'a> EditedFile<'a> {
    fn new(scope: Scope<'a>, file: &str, differs: &'a dyn Fn(&Build) -> EditReach) -> Self {
        let (catalog, files) = (scope.subject.catalog, scope.snapshot.files);
        let mut routes = vec![(file.to_owned(), Route::File)];
        routes.extend(files.links_to(file).into_iter().map(|link| (link.to_owned(), Route::File)));
        let own_kustomization = files.kustomization(folder(file)).filter(|kustomization| kustomization == file);
        for reader in catalog.readers(file).map(str::to_owned).chain(own_kustomization) {
            routes.push((folder(&reader).to_owned(), Route::Kustomization(reader)));
        }
        if files.is_default_values(file) || files.is_chart_template(file) {
            let charts = ancestors(file).chain([""]).filter(|directory| files.is_chart(directory));
            routes.extend(charts.map(|chart| (chart.to_owned(), Route::Chart)));
        } else if routes.iter().all(|(path, _)| path != folder(file)) && !files.is_chart(folder(file)) {
            routes.push((folder(file).to_owned(), Route::Directory));
        }
        routes.extend(ancestors(file).chain([""]).skip(1).map(|directory| (directory.to_owned(), Route::Ancestor)));
        let inputs = scope.source.resolved.builds().flat_map(|build| catalog.inputs(build).ordered.clone());
        // A chart's directory may also hold the scripts that deploy it.
        let has_chart = scope.source.resolved.builds().any(|build| matches!(build, Build::Helm(_)));
        let is_rendered_input = |input: &String| {
            !has_chart
                || base_name(input) == "Chart.yaml"
                || files.chart_of(input).is_none()
                || catalog.helmfiles.inputs.contains(input)
        };
        let (own_inputs, own_destination) = (inputs.filter(is_rendered_input).collect(), Destination::own(scope, file));
        Self { scope, differs, routes, own_inputs, own_destination }
    }

    /// Words of which a line without variables or globs must contain one to refer to the file.
    fn names(&self) -> BTreeSet<&str> {
        self.routes.iter().map(|(path, _)| base_name(path)).filter(|name| !name.is_empty()).collect()
    }

    /// The most serious use of the file in a statement, and where it deploys the file.
    fn usage(&self, text: &Text, statement: &Statement) -> Option<(Usage, Option<Destination>)> {
        let is_owned = self.scope.source.is_named_by_owner;
        let mut uses = Vec::new();
        for reference in statement.references(text) {
            let index = reference.index;
            for (path, route) in &self.routes {
                let Some(certainty) = reference.matches(path, *route == Route::File) else { continue };
                let action = reference.action(text, statement, *route == Route::Ancestor);
                let is_literal = is_literal(statement, reference);
                let output = statement.words[..index].last().and_then(|word| Output::after(word));
                let writes_one_file = output.is_some_and(|output| !output.may_be_directory());
                let usage = match action {
                    Action::Checks => continue,
                    Action::Deploys => {
                        let is_in_checkout = reference.is_in_checkout(path, self.scope.snapshot.files);
                        let certainty = if is_in_checkout { Match::Certain } else { certainty };
                        let deployment = self.deployment(text, statement, reference, route, certainty);
                        let deployment =
                            deployment.map(|deployment| self.weigh_deployment(text, deployment, is_literal));
                        uses.extend(deployment.map(|deployment| self.unless_own_path(path, deployment)));
                        continue;
                    }
                    _ if *route == Route::Ancestor || certainty == Match::Possible && *route != Route::File => continue,
                    Action::Writes | Action::Downloads | Action::Scaffolds if is_owned && !is_literal => {
                        if certainty == Match::Possible && is_temporary(text, statement) {
                            Usage::Reads
                        } else {
                            Usage::MayWrite
                        }
                    }
                    // Only the directory matches, so the name of the written file is unknown.
                    Action::Writes if writes_one_file && *route != Route::File => Usage::MayWrite,
                    Action::Writes if certainty == Match::Certain => Usage::Writes,
                    Action::Scaffolds if is_owned && certainty == Match::Certain => Usage::Writes,
                    Action::Amends if certainty == Match::Certain && self.is_copied_into(statement, index, path) => {
                        if is_owned && !is_literal {
                            Usage::MayWrite
                        } else {
                            Usage::Writes
                        }
                    }
                    Action::Downloads if certainty == Match::Certain => Usage::Downloads,
                    // A script that renders another overlay is accounted for if the overlay does not change.
                    _ if matches!(route, Route::Kustomization(file) if self.other_overlay(file) == EditReach::Unchanged) =>
                    {
                        continue;
                    }
                    Action::Reads if text.mentions_deploying && !is_owned => Usage::MayDeploy,
                    _ => Usage::Reads,
                };
                uses.push((usage, None));
            }
        }
        uses.into_iter().max_by_key(|(usage, _)| *usage)
    }

    /// If the live owner names the source, a deployment counts only if it takes a literal path to another environment.
    fn weigh_deployment(
        &self,
        text: &Text,
        (usage, destination): (Usage, Option<Destination>),
        is_literal: bool,
    ) -> (Usage, Option<Destination>) {
        // An ApplicationSet that cannot be expanded is no script: it declares environments that were not rendered.
        let declares_owners = text.kind == Kind::DeployTool && text.text.contains("kind: ApplicationSet");
        if !self.scope.source.is_named_by_owner || is_literal && (usage == Usage::DeploysElsewhere || declares_owners) {
            return (usage, destination);
        }
        (Usage::Reads, if is_literal { destination } else { None })
    }

    /// A script never refuses the directory that the live owner syncs. The edit is only not verified.
    fn unless_own_path(
        &self,
        path: &str,
        (usage, destination): (Usage, Option<Destination>),
    ) -> (Usage, Option<Destination>) {
        let is_own = matches!(&self.scope.source.resolved.leaf, Build::Manifests(own) if own.path == path);
        if self.scope.source.is_named_by_owner && is_own {
            (usage.min(Usage::MayDeploy), None)
        } else {
            (usage, destination)
        }
    }

    /// Whether a file with the edited one's name is copied into its `directory`, which is the word at `index`.
    fn is_copied_into(&self, statement: &Statement, index: usize, directory: &str) -> bool {
        let (file, before) = (&self.routes[0].0, &statement.words[..index]);
        directory == folder(file)
            && statement.words[index].trim_end_matches('/').ends_with(directory)
            && before.iter().any(|word| word == "cp" || word == "mv")
            && before.iter().any(|word| base_name(word) == base_name(file) && !word.ends_with(file.as_str()))
    }

    /// The commands that send this workload's Helmfile environment to a cluster or namespace of their choice.
    fn helmfile_deployments(&self, text: &Text) -> Vec<(Consumer, Option<Destination>)> {
        let Some(own) = self.scope.source.resolved.leaf.helmfile().map(|id| &id.environment) else { return Vec::new() };
        let catalog = self.scope.subject.catalog;
        let helmfiles =
            catalog.helmfiles.state_files.iter().filter_map(|file| catalog.files.text(file)).collect::<Vec<_>>();
        let deployment = |command: helmfile::Command| {
            let statement = &command.statement;
            let has_own_name = command.environment.as_deref().unwrap_or(DEFAULT_ENVIRONMENT) == own.name;
            if !has_own_name && !command.has_variable_environment() {
                return None;
            }
            let consumer = |usage| Consumer { file: text.file.clone(), line: statement.line + 1, usage };
            // A variable that chooses the values may choose the target with them.
            let has_own_values = has_own_name && own.variable.as_ref().is_none_or(|own| statement.words.contains(own));
            let destination = Destination::of(text, statement, command.index, true);
            // Without a flag, the job that runs the command may choose the cluster.
            if !command.may_choose_target(&helmfiles) {
                let is_other =
                    command.environment.is_none() && has_own_values && destination.is_other_than(&self.own_destination);
                let usage = if destination.is_repeated { Usage::DeploysElsewhere } else { Usage::MayDeploy };
                return is_other.then(|| (consumer(usage), None));
            }
            if !has_own_values || destination.is_disposable {
                return Some((consumer(Usage::MayDeploy), None));
            }
            // The name of a declared environment already says that the command is for this one.
            let is_elsewhere = destination.is_repeated
                || command.environment.is_none() && destination.is_other_than(&self.own_destination);
            Some((consumer(if is_elsewhere { Usage::DeploysElsewhere } else { Usage::MayDeploy }), Some(destination)))
        };
        helmfile::commands(text, &own.root).into_iter().filter_map(deployment).collect()
    }

    /// What the edit does to a kustomization, unless it is this workload's.
    fn other_overlay(&self, kustomization: &str) -> EditReach {
        let is_own = |build: &Build| matches!(build, Build::Manifests(own) if own.entries.iter().any(|entry| entry == kustomization));
        if self.scope.source.resolved.builds().any(is_own) {
            EditReach::Unknown
        } else {
            (self.differs)(&Build::of_file(kustomization))
        }
    }

    fn deployment(
        &self,
        text: &Text,
        statement: &Statement,
        reference: &Reference,
        route: &Route,
        certainty: Match,
    ) -> Option<(Usage, Option<Destination>)> {
        let destination = Destination::of(text, statement, reference.index, reference.is_fixed);
        let other_build = match route {
            Route::Kustomization(file) => self.other_overlay(file),
            Route::File | Route::Chart => self.other_release(text, statement, reference, route),
            Route::Directory | Route::Ancestor => EditReach::Unknown,
        };
        if other_build == EditReach::Unchanged {
            return None;
        }
        // `.` is the root only if the command does not run in another directory.
        let is_vague = *route == Route::Ancestor
            && !statement.words[reference.index].contains(char::is_alphanumeric)
            && text.directories().len() > 1;
        if certainty == Match::Possible || is_vague || destination.is_disposable {
            return Some((Usage::MayDeploy, None));
        }
        let is_elsewhere =
            other_build == EditReach::Changed && reference.is_fixed || destination.is_other_than(&self.own_destination);
        Some((if is_elsewhere { Usage::DeploysElsewhere } else { Usage::MayDeploy }, Some(destination)))
    }

    /// For a helm command with values files that this release does not have: whether its output changes.
    fn other_release(&self, text: &Text, statement: &Statement, reference: &Reference, route: &Route) -> EditReach {
        let Build::Helm(own) = &self.scope.source.resolved.leaf else { return EditReach::Unknown };
        let (snapshot, file) = (self.scope.snapshot, &self.routes[0].0);
        // One list of values files for each file that a variable in a path may stand for.
        let mut variants = vec![Vec::<String>::new()];
        for index in helm_values(statement) {
            let Some(values) = Reference::at(text, statement, index) else { return EditReach::Unknown };
            let mut found = values.files(snapshot.files);
            if index == reference.index {
                found = vec![file.clone()];
            }
            let extend = |layers: &Vec<String>| {
                found.iter().map(|file| [&layers[..], std::slice::from_ref(file)].concat()).collect::<Vec<_>>()
            };
            if !found.is_empty() && variants.len() * found.len() <= MAX_VARIANTS {
                variants = variants.iter().flat_map(extend).collect();
            }
        }
        let count = variants.len();
        let build = |files| HelmBuild {
            chart: own.chart.clone(),
            release_name: own.release_name.clone(),
            namespace: own.namespace.clone(),
            files,
            ..HelmBuild::default()
        };
        let is_other = |other: &HelmBuild| {
            let above = other.files.iter().rev().take_while(|layer| *route == Route::Chart || *layer != file);
            let mut unknown = above.filter(|layer| !self.own_inputs.contains(*layer) && !own.files.contains(layer));
            unknown.any(|layer| {
                !are_installed(
                    self.scope.subject,
                    self.scope.snapshot,
                    &user_values(snapshot, &build(vec![layer.clone()])),
                )
            })
        };
        let others = variants.into_iter().map(build).filter(is_other).collect::<Vec<_>>();
        let changes = |other: &HelmBuild| {
            !matches!(other.chart, ChartSource::Local(_))
                || (self.differs)(&Build::Helm(other.clone())) != EditReach::Unchanged
        };
        if others.iter().any(changes) {
            EditReach::Changed
        } else if others.len() == count {
            EditReach::Unchanged
        } else {
            EditReach::Unknown
        }
    }
}

/// Whether a path stands for the same files in every run. A variable may only stand for the root, as in `$ROOT/k8s/web.yaml`.
fn is_literal(statement: &Statement, reference: &Reference) -> bool {
    let word = &statement.words[reference.index];
    reference.is_fixed && (!word.contains([VARIABLE, PARAMETER]) || word.matches('/').count() > 1)
}

/// Whether the unknown directory of a path appears to be a temporary one.
fn is_temporary(text: &Text, statement: &Statement) -> bool {
    let line = text.lines().get(statement.line).map_or_default(|line| line.to_lowercase());
    let line = line.replace("tmpl", "").replace("_templ", "");
    line.contains("tmp")
        || line.contains("_temp")
        || ["mktemp -d", "tempfile"].iter().any(|call| text.text.contains(call))
}

/// The most combinations of values files that are compared for one command.
const MAX_VARIANTS: usize = 16;
