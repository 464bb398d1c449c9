//! Kubeconfig loading, merging and context selection, following client-go. Entries are parsed on use, so an unused
//! invalid entry is harmless.

pub(crate) mod child;
pub(crate) mod entries;
mod file;
pub(super) mod tokens;

use std::path::{Path, PathBuf};

use kube::config::{AuthInfo, Cluster};
use serde::Deserialize;

use self::entries::{KubeconfigEntries, NamedEntry};
use super::credentials::without_credentials;
use super::environment::Environment;
use super::error::ConnectError;
use super::options::ConnectOptions;

/// The merged kubeconfig files.
#[derive(Debug, Default)]
pub(crate) struct MergedKubeconfig {
    pub contexts: KubeconfigEntries,
    pub clusters: KubeconfigEntries,
    pub users: KubeconfigEntries,
    current_context: Option<String>,
    /// The files that were read, in order.
    pub files: Vec<PathBuf>,
}

/// The context, cluster and user selected by the kubeconfig and the flags.
#[derive(Debug)]
pub(crate) struct SelectedContext {
    pub context: Option<String>,
    pub cluster_name: Option<String>,
    pub cluster: Cluster,
    pub user_name: Option<String>,
    pub user: AuthInfo,
    /// The namespace of the context, if it names one.
    pub namespace: Option<String>,
}

/// Reads `--kubeconfig`, else the files of `$KUBECONFIG` that exist, else `~/.kube/config` if it exists.
///
/// Fails if the `--kubeconfig` file is missing, or if any file is unreadable or invalid.
pub(crate) fn load(options: &ConnectOptions, environment: &Environment) -> Result<MergedKubeconfig, ConnectError> {
    let mut files = match (&options.kubeconfig, &environment.kubeconfig) {
        (Some(path), _) => vec![path.clone()],
        (None, Some(paths)) => paths.clone(),
        (None, None) => environment.home.iter().map(|home| home.join(".kube").join("config")).collect(),
    };
    // Keep a path whose existence cannot be checked, so that reading it reports the error.
    files.retain(|path| options.kubeconfig.is_some() || path.try_exists().unwrap_or(true));
    let mut documents = Vec::new();
    for path in &files {
        let read = file::read::<Document>(path)?.into_iter().enumerate();
        documents.extend(read.filter_map(|(index, document)| Some((index, document?, path))));
    }
    // kubectl reads only the first document of a file, so a later one must not override any file's first.
    documents.sort_by_key(|(index, ..)| *index > 0);
    let mut loaded = MergedKubeconfig::default();
    for (_, document, path) in documents {
        loaded.add(document, path);
    }
    Ok(MergedKubeconfig { files, ..loaded })
}

/// The kubeconfig fields that kapr uses.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Document {
    current_context: Option<String>,
    contexts: Option<Vec<NamedEntry>>,
    clusters: Option<Vec<NamedEntry>>,
    users: Option<Vec<NamedEntry>>,
}

impl MergedKubeconfig {
    /// Merges a document. The first to set `current-context` or define an entry wins, and the fields of entries with
    /// the same name are not combined. An empty `current-context` counts as unset.
    fn add(&mut self, document: Document, path: &Path) {
        let current_context = document.current_context.filter(|name| !name.is_empty());
        self.current_context = self.current_context.take().or(current_context);
        self.contexts.add(document.contexts, |entry| entry.context, path);
        self.clusters.add(document.clusters, |entry| entry.cluster, path);
        self.users.add(document.users, |entry| entry.user, path);
    }
}

/// A kubeconfig context.
#[derive(Default, Deserialize)]
struct Context {
    cluster: Option<String>,
    user: Option<String>,
    namespace: Option<String>,
}

fn selected_context(
    loaded: &MergedKubeconfig,
    options: &ConnectOptions,
) -> Result<(Option<String>, Context), ConnectError> {
    let name = options.context.clone().or_else(|| loaded.current_context.clone());
    let is_required = true;
    let context =
        loaded.contexts.or_unnamed(name.clone()).map(|name| loaded.contexts.find("context", &name, is_required));
    let Context { cluster, user, namespace } = context.transpose()?.unwrap_or_default();
    Ok((name, Context { cluster: loaded.clusters.or_unnamed(cluster), user: loaded.users.or_unnamed(user), namespace }))
}

/// Whether a flag or the context names a cluster. If not, a pod uses its own.
pub(crate) fn selects_cluster(loaded: &MergedKubeconfig, options: &ConnectOptions) -> Result<bool, ConnectError> {
    Ok(options.server.is_some() || options.cluster.is_some() || selected_context(loaded, options)?.1.cluster.is_some())
}

/// The namespace of the selected context, which need not have a cluster.
pub(crate) fn context_namespace(loaded: &MergedKubeconfig, options: &ConnectOptions) -> Option<String> {
    selected_context(loaded, options).ok()?.1.namespace
}

/// The impersonation of the selected user, which also applies to a pod's service account.
pub(crate) fn impersonation(loaded: &MergedKubeconfig, options: &ConnectOptions) -> Result<AuthInfo, ConnectError> {
    let name = options.user.clone().or(selected_context(loaded, options)?.1.user);
    let user = name.map(|name| loaded.users.find("user", &name, options.user.is_some())).transpose()?;
    Ok(without_credentials(user.unwrap_or_default()))
}

/// Selects the context, cluster and user. Entries must exist, except that `--server` makes the context's cluster
/// optional, and a plain HTTP server makes its user optional.
pub(crate) fn choose(loaded: &MergedKubeconfig, options: &ConnectOptions) -> Result<SelectedContext, ConnectError> {
    let (context_name, context) = selected_context(loaded, options)?;
    let cluster_name = options.cluster.clone().or(context.cluster);
    let is_cluster_required = options.cluster.is_some() || options.server.is_none();
    let cluster: Cluster = match &cluster_name {
        Some(name) => loaded.clusters.find("cluster", name, is_cluster_required)?,
        None if options.server.is_some() => Cluster::default(),
        None => return Err(no_cluster(loaded, context_name)),
    };
    let is_tls = options.server.as_ref().or(cluster.server.as_ref()).is_some_and(|server| uses_tls(server));
    let user_name = options.user.clone().or(context.user);
    let is_user_required = options.user.is_some() || is_tls;
    let user: AuthInfo = match &user_name {
        Some(name) => loaded.users.find("user", name, is_user_required)?,
        None => AuthInfo::default(),
    };
    Ok(SelectedContext { context: context_name, cluster_name, cluster, user_name, user, namespace: context.namespace })
}

/// Whether the address uses TLS. As in client-go, no scheme means plain HTTP.
fn uses_tls(server: &str) -> bool {
    server.trim_start().split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"))
}

fn no_cluster(loaded: &MergedKubeconfig, context: Option<String>) -> ConnectError {
    if let Some(context) = context {
        let owner = format!("context \"{context}\"");
        return ConnectError::BadData { field: "cluster", owner, reason: "is not set".to_owned() };
    }
    if loaded.files.is_empty() {
        return ConnectError::NoKubeconfig;
    }
    let files = loaded.files.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
    ConnectError::NoCurrentContext { files, known: loaded.contexts.known_names(None) }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    const FIRST_FILE: &str = "
apiVersion: v1
kind: Config
current-context: dev
contexts:
- {name: dev, context: {cluster: one, user: ann, namespace: shop}}
- {name: broken, context: {cluster: gone, user: nobody}}
clusters:
- {name: one, cluster: {server: 'https://one:6443', certificate-authority: ca.crt}}
users:
- {name: ann, user: {token: one-token}}
";
    const SECOND_FILE: &str = "
apiVersion: v1
kind: Config
current-context: prod
contexts:
- {name: prod, context: {cluster: two, user: bob}}
- {name: dev, context: {cluster: two, user: bob}}
clusters:
- {name: two, cluster: {server: 'https://two:6443'}}
- {name: one, cluster: {server: 'https://other:6443'}}
users:
- {name: bob, user: {token: two-token}}
";

    fn write_kubeconfigs(dir: &Path) -> Environment {
        std::fs::write(dir.join("one"), FIRST_FILE).unwrap();
        std::fs::write(dir.join("two"), SECOND_FILE).unwrap();
        let paths = ["missing", "one", "two", "also-missing"].map(|name| dir.join(name));
        Environment { kubeconfig: Some(paths.to_vec()), ..Environment::default() }
    }

    fn options_with(change: impl FnOnce(&mut ConnectOptions)) -> ConnectOptions {
        let mut options = ConnectOptions::default();
        change(&mut options);
        options
    }

    #[test]
    fn missing_files_are_skipped_and_the_first_value_wins() {
        let dir = tempfile::tempdir().unwrap();
        let loaded = load(&ConnectOptions::default(), &write_kubeconfigs(dir.path())).unwrap();
        assert_eq!(loaded.files, ["one", "two"].map(|name| dir.path().join(name)));
        let selected = choose(&loaded, &ConnectOptions::default()).unwrap();
        assert_eq!(selected.context.as_deref(), Some("dev"));
        assert_eq!(selected.cluster.server.as_deref(), Some("https://one:6443"));
        assert_eq!(selected.namespace.as_deref(), Some("shop"));
        // Relative paths belong to the file that names them.
        let authority = dir.path().join("ca.crt").display().to_string();
        assert_eq!(selected.cluster.certificate_authority, Some(authority));
        assert_eq!(loaded.contexts.names().collect::<Vec<_>>(), ["broken", "dev", "prod"]);
    }

    #[rstest]
    #[case::context(options_with(|o| o.context = Some("typo".into())),
        "context \"typo\" does not exist; known contexts: broken, dev, prod")]
    #[case::cluster(options_with(|o| o.cluster = Some("typo".into())),
        "cluster \"typo\" does not exist; known clusters: one, two")]
    #[case::user(options_with(|o| o.user = Some("typo".into())), "user \"typo\" does not exist; known users: ann, bob")]
    #[case::dangling(options_with(|o| o.context = Some("broken".into())),
        "cluster \"gone\" does not exist; known clusters: one, two")]
    fn unknown_names_are_refused_with_the_known_ones(#[case] options: ConnectOptions, #[case] expected: &str) {
        let dir = tempfile::tempdir().unwrap();
        let loaded = load(&options, &write_kubeconfigs(dir.path())).unwrap();
        assert_eq!(choose(&loaded, &options).unwrap_err().to_string(), expected);
    }

    #[test]
    fn cluster_and_user_override_inside_a_context() {
        let dir = tempfile::tempdir().unwrap();
        let options = options_with(|o| {
            o.cluster = Some("two".into());
            o.user = Some("bob".into());
        });
        let selected = choose(&load(&options, &write_kubeconfigs(dir.path())).unwrap(), &options).unwrap();
        assert_eq!(selected.context.as_deref(), Some("dev"));
        assert_eq!(selected.cluster_name.as_deref(), Some("two"));
        assert_eq!(selected.user_name.as_deref(), Some("bob"));
    }

    fn select_from(contents: &[&str], options: &ConnectOptions) -> Result<SelectedContext, ConnectError> {
        let dir = tempfile::tempdir().unwrap();
        let write_file = |(i, content): (usize, &&str)| {
            let path = dir.path().join(i.to_string());
            std::fs::write(&path, content).unwrap();
            path
        };
        let kubeconfig = Some(contents.iter().enumerate().map(write_file).collect());
        choose(&load(options, &Environment { kubeconfig, ..Environment::default() })?, options)
    }

    #[test]
    fn empty_values_are_ignored() {
        let no_current = "{current-context: '', clusters: null, contexts: [{name: prod, context: {user: ''}}]}";
        let selected = select_from(&[no_current, FIRST_FILE], &ConnectOptions::default()).unwrap();
        assert_eq!(selected.context.as_deref(), Some("dev"));
        let empty =
            FIRST_FILE.replace("user: ann", "user: ''").replace("certificate-authority: ca.crt", "proxy-url: ''");
        let selected = select_from(&[&empty.replace("https:", "http:")], &ConnectOptions::default()).unwrap();
        assert_eq!((selected.user_name, selected.cluster.proxy_url), (None, None));
    }

    #[test]
    fn invalid_entries_fail_only_when_used() {
        let extra_users = "
- {name: eve, user: {token: [s3cret], exec: {interactiveMode: Sometimes}}}
- {name: bob, user: s3cret}
- {name: joe, user: {exec: {args: null, env: null, command: ./login, provideClusterInfo: null}}}
- {name: nobody}
";
        let text = format!("{}{extra_users}", FIRST_FILE.trim_end())
            .replace("clusters:", "- {name: empty}\nclusters:\n- {name: bad, cluster: {server: 5}}");
        assert_eq!(select_from(&[&text], &ConnectOptions::default()).unwrap().user_name.as_deref(), Some("ann"));
        let joe = select_from(&[&text], &options_with(|o| o.user = Some("joe".into()))).unwrap();
        assert!(Path::new(&joe.user.exec.unwrap().command.unwrap()).is_absolute());

        let error_for = |options: &ConnectOptions| select_from(&[&text], options).unwrap_err().to_string();
        for user in ["eve", "bob"] {
            let error = error_for(&options_with(|o| o.user = Some(user.into())));
            assert!(error.starts_with(&format!("user \"{user}\" in kubeconfig ")), "{error}");
            assert!(error.contains(" is not valid: expected ") && !error.contains("s3cret"), "{error}");
        }
        let error = error_for(&options_with(|o| o.context = Some("empty".into())));
        assert_eq!(error, "the cluster of context \"empty\" is not set");
    }

    #[test]
    fn unneeded_entries_may_be_missing() {
        let dangling = FIRST_FILE.replace("user: ann", "user: gone");
        assert!(matches!(
            select_from(&[&dangling], &ConnectOptions::default()),
            Err(ConnectError::UnknownEntry { entry_kind: "user", .. })
        ));
        let plain_http = options_with(|o| o.server = Some("http://127.0.0.1:1".into()));
        assert!(select_from(&[&dangling], &plain_http).unwrap().user.token.is_none());
        assert!(
            select_from(&[&dangling.replace("cluster: one", "cluster: gone")], &plain_http)
                .unwrap()
                .cluster
                .server
                .is_none()
        );
        let explicit_user = ConnectOptions { user: Some("gone".into()), ..plain_http };
        assert!(select_from(&[FIRST_FILE], &explicit_user).is_err());
    }

    fn error_message(content: Option<&str>) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        if let Some(content) = content {
            std::fs::write(&path, content).unwrap();
        }
        let options = options_with(|o| o.kubeconfig = Some(path.clone()));
        let result = load(&options, &Environment::default()).and_then(|loaded| choose(&loaded, &options));
        result.unwrap_err().to_string().replace(&path.display().to_string(), "FILE")
    }

    #[test]
    fn invalid_files_give_one_line_errors() {
        assert_eq!(error_message(None), "kubeconfig FILE does not exist");
        assert_eq!(error_message(Some("")), "no current context is set in FILE; pass --context (known contexts: none)");
        let invalid = error_message(Some("clusters: [oops"));
        assert!(invalid.starts_with("kubeconfig FILE is not valid: ") && !invalid.contains('\n'), "{invalid}");
        let no_current = FIRST_FILE.replace("current-context: dev", "");
        assert_eq!(
            error_message(Some(&no_current)),
            "no current context is set in FILE; pass --context (known contexts: broken, dev)"
        );
    }

    #[test]
    fn a_directory_is_reported_as_such() {
        let dir = tempfile::tempdir().unwrap();
        let options = options_with(|o| o.kubeconfig = Some(dir.path().to_owned()));
        let error = load(&options, &Environment::default()).unwrap_err().to_string();
        assert_eq!(error, format!("kubeconfig {} is a directory, not a file", dir.path().display()));
    }

    #[test]
    fn a_token_in_a_broken_file_is_not_shown() {
        let message = error_message(Some("users:\n- name: a\n  user: {token: s3cret, token: s3cret"));
        assert!(!message.contains("s3cret"), "{message}");
    }

    #[test]
    fn the_server_flag_needs_no_kubeconfig() {
        let options = options_with(|o| o.server = Some("http://127.0.0.1:1".into()));
        let loaded = load(&options, &Environment::default()).unwrap();
        assert!(choose(&loaded, &options).unwrap().context.is_none());
        let defaults = ConnectOptions::default();
        assert!(matches!(choose(&loaded, &defaults), Err(ConnectError::NoKubeconfig)));
    }
}
