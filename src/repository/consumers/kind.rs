//! Which tracked files may be consumers. The others are rendered, or cannot write or deploy anything.

use super::helmfile;
use crate::repository::discovery::catalog::Catalog;
use crate::repository::files::{base_name, is_kustomization, is_manifest};

/// A larger file is data.
const MAX_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A program, Makefile or CI workflow. What it does with a path depends on the command.
    Script,
    /// The configuration of a deploy tool, which deploys the paths that it names.
    DeployTool,
    /// Any other configuration.
    Other,
    /// Kubernetes objects, such as a pipeline or a Job.
    Manifest,
}

/// Documentation, images, archives, data and lock files.
const INERT_EXTENSIONS: &str = "md mdx markdown rst adoc txt html css svg png jpg jpeg gif ico pdf drawio excalidraw puml \
    tgz gz zip jar woff woff2 ttf lock sum log csv jsonl ndjson patch diff snap";

/// The start of the names of project documents, and of the settings of editors, linters and dependency bots.
const INERT_NAMES: &str = "readme license changelog codeowners owners notice mkdocs .git .kapr. .editorconfig .dockerignore \
    .helmignore .sourceignore .yamllint .yamlfmt .prettier .markdownlint .pre-commit .sops. .trivy .secrets. .checkov \
    .kube-linter renovate .renovate dependabot labeler release-please .release-please package-lock ct.yaml sonar-";

const INERT_DIRECTORIES: [&str; 6] = ["docs", "doc", "node_modules", ".vscode", ".idea", "ISSUE_TEMPLATE"];

const SCRIPT_EXTENSIONS: &str =
    "sh bash zsh fish ps1 bat cmd mk just py rb pl js mjs cjs ts go groovy gradle nu bzl bazel";

const SCRIPT_NAMES: &str = "makefile gnumakefile justfile .justfile taskfile jenkinsfile earthfile rakefile package.json \
    .gitlab-ci azure-pipelines cloudbuild buildspec bitbucket-pipelines .drone .woodpecker .travis mise.toml .mise.toml";

const SCRIPT_DIRECTORIES: [&str; 8] =
    [".github", ".gitea", ".forgejo", ".gitlab", ".circleci", ".buildkite", ".woodpecker", ".taskfiles"];

const TOOL_NAMES: &str = "skaffold tiltfile fleet.y devspace garden werf helmwave helmfile okteto pulumi .kluctl";

const TOOL_MARKERS: [&str; 6] = [
    "kubernetes.core.",
    "community.kubernetes.",
    "kind: HelmRelease",
    "kind: GitRepo\n",
    "kind: ApplicationSet",
    "helmCharts:",
];

/// The kind and text of a file that may be a consumer.
pub(super) fn read(catalog: &Catalog, file: &str) -> Option<(Kind, String)> {
    let (files, name) = (&catalog.files, base_name(file).to_lowercase());
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    let has_extension = |list: &str| list.split_whitespace().any(|known| known == extension);
    let has_name = |list: &str| list.split_whitespace().any(|known| name.starts_with(known));
    let is_in = |directories: &[&str]| file.split('/').any(|directory| directories.contains(&directory));
    let is_script = has_extension(SCRIPT_EXTENSIONS) || has_name(SCRIPT_NAMES) || file.contains("/workflows/");
    let is_rendered = files.is_chart_template(file) || files.is_default_values(file);
    let is_data = has_extension(INERT_EXTENSIONS) && !is_script || is_in(&["node_modules"]);
    if is_data || is_rendered || files.link_target(file).is_some() || files.submodule_of(file).is_some() {
        return None;
    }
    let text = files.text(file).map(str::to_owned).or_else(|| String::from_utf8(files.contents(file).ok()?).ok())?;
    if catalog.helmfiles.state_files.contains(file) {
        return Some((Kind::Script, helmfile::as_script(&text)));
    }
    // A script may have any name, and be in any directory.
    if (has_name(INERT_NAMES) || is_in(&INERT_DIRECTORIES)) && !is_script && !text.starts_with("#!") {
        return None;
    }
    let is_tool = has_extension("tf tofu hcl")
        || has_name(TOOL_NAMES) && !is_in(&SCRIPT_DIRECTORIES) && !has_extension("sh mk")
        || !is_script && TOOL_MARKERS.iter().any(|marker| text.contains(marker))
        || ["@pulumi/kubernetes", "pulumi_kubernetes"].iter().any(|marker| text.contains(marker));
    let kind = if text.len() > MAX_BYTES || catalog.declares_known_owners(file) || is_kustomization(file) {
        return None;
    } else if text.starts_with("#!") {
        Kind::Script
    } else if is_tool {
        Kind::DeployTool
    } else if is_script || is_in(&SCRIPT_DIRECTORIES) {
        Kind::Script
    } else if is_manifest(&text) {
        Kind::Manifest
    } else {
        Kind::Other
    };
    // Most of a program's source has nothing to do with manifests.
    let is_related = ["yaml", "yml", ".json", "kube", "k8s", "helm", "kustomize", "chart", "deploy", "manifest"]
        .iter()
        .any(|word| text.contains(word));
    (is_related || !has_extension("py rb js mjs cjs ts tsx jsx go java kt rs c h cc cpp cs php"))
        .then_some((kind, text))
}
