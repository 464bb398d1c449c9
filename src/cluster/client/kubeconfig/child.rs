//! A kubeconfig that gives a child process the connection that kapr's flags select.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kube::config::{AuthInfo, Cluster};
use serde_json::{Value, json};

use super::{MergedKubeconfig, SelectedContext, choose, context_namespace, impersonation, load, selects_cluster};
use crate::cluster::client::config::override_cluster;
use crate::cluster::client::credentials::override_user;
use crate::cluster::client::environment::Environment;
use crate::cluster::client::error::ConnectError;
use crate::cluster::client::options::ConnectOptions;

/// The name of an entry that the kubeconfig does not have, or that a flag changes.
const OWN_NAME: &str = "kapr-respond";

const REFRESH_TOKEN: &str = "refresh-token";

#[derive(Clone)]
pub(crate) struct ChildKubeconfig {
    pub context: Option<String>,
    /// The merged files with the flags applied. It is one document, because `kubectl --kubeconfig` and most client
    /// libraries accept no list, and it has every context, because the child may name another.
    pub copy: Value,
    /// The user's files, if they select the same cluster and user without the flags.
    pub files: Option<Vec<PathBuf>>,
    pub prefers_copy: bool,
    server: Option<String>,
    user: Option<String>,
    namespace: String,
}

impl ChildKubeconfig {
    pub(crate) fn read(options: &ConnectOptions, environment: &Environment) -> Result<Self, ConnectError> {
        let loaded = load(options, environment)?;
        let mut selected = select(&loaded, options, environment)?;
        let stored = [json!(selected.cluster), json!(selected.user)];
        override_cluster(&mut selected.cluster, options);
        override_user(&mut selected.user, options);
        let namespace = options.namespace.clone().or(selected.namespace).or_else(|| environment.pod_namespace());
        let namespace = namespace.unwrap_or_else(|| "default".to_owned());

        let name = selected.context.as_deref().unwrap_or(OWN_NAME);
        let mut copy = json!({"apiVersion": "v1", "kind": "Config", "current-context": name});
        let mut context = json!({"namespace": namespace});
        let mut is_same = options.cluster.is_none() && options.user.is_none();
        is_same &= selected.context == loaded.current_context && loaded.files.iter().all(|path| path.is_file());
        let kinds = [
            ("cluster", &loaded.clusters, &selected.cluster_name, json!(selected.cluster)),
            ("user", &loaded.users, &selected.user_name, json!(selected.user)),
        ];
        for ((kind, entries, name, entry), stored) in kinds.into_iter().zip(stored) {
            is_same &= entry == stored;
            let (mut entries, name) = (entries.normalized(), name.as_deref().filter(|_| entry == stored));
            entries.extend(name.is_none().then_some((OWN_NAME, entry)));
            context[kind] = name.unwrap_or(OWN_NAME).into();
            copy[format!("{kind}s")] = list(kind, entries);
        }
        let mut contexts = loaded.contexts.normalized();
        contexts.insert(name, context);
        copy["contexts"] = list("context", contexts);

        // With the files, `kubectl config use-context` would redirect a running child. But a copy stops working when
        // its ID token expires.
        let can_refresh = selected.user.auth_provider.is_some_and(|oidc| oidc.config.contains_key(REFRESH_TOKEN));
        let prefers_copy = !is_same || !can_refresh;
        let files = is_same.then(|| loaded.files.iter().filter_map(|path| std::path::absolute(path).ok()).collect());
        let (server, user) = (selected.cluster.server, selected.user_name);
        Ok(Self { context: selected.context, copy, files, prefers_copy, server, user, namespace })
    }

    /// The same context and namespace with the current credentials, or the first copy if the server or user has changed.
    pub(crate) fn reread(&self, options: &ConnectOptions, environment: &Environment) -> Self {
        let options = ConnectOptions {
            context: self.context.clone(),
            namespace: Some(self.namespace.clone()),
            ..options.clone()
        };
        let current = Self::read(&options, environment)
            .ok()
            .filter(|current| current.server == self.server && current.user == self.user);
        current.unwrap_or_else(|| Self { files: None, prefers_copy: true, ..self.clone() })
    }
}

/// The selected context, or one for the service account of this pod.
fn select(
    loaded: &MergedKubeconfig,
    options: &ConnectOptions,
    environment: &Environment,
) -> Result<SelectedContext, ConnectError> {
    let pod = match &environment.pod {
        Some(pod) if !selects_cluster(loaded, options)? => pod,
        _ => return choose(loaded, options),
    };
    let path = |name: &str| Some(pod.service_account.join(name).display().to_string());
    Ok(SelectedContext {
        context: options.context.clone().or_else(|| loaded.current_context.clone()),
        cluster_name: None,
        cluster: Cluster {
            server: Some(pod.server.clone()),
            certificate_authority: path("ca.crt"),
            ..Cluster::default()
        },
        user_name: None,
        user: AuthInfo {
            token_file: path("token").filter(|_| options.token.is_none()),
            ..impersonation(loaded, options)?
        },
        namespace: context_namespace(loaded, options),
    })
}

/// The `contexts`, `clusters` or `users` of a copy.
fn list(kind: &str, entries: BTreeMap<&str, Value>) -> Value {
    let items = entries.into_iter().map(|(name, mut entry)| {
        make_paths_absolute(&mut entry);
        // A refresh through the copy would lose the rotated token, and so log the user out.
        if let Some(Value::Object(oidc)) = entry.pointer_mut("/auth-provider/config") {
            oidc.remove(REFRESH_TOKEN);
        }
        json!({"name": name, kind: entry})
    });
    items.collect()
}

/// The copy is in another directory, against which kubectl would resolve relative paths.
fn make_paths_absolute(entry: &mut Value) {
    for field in ["/certificate-authority", "/client-certificate", "/client-key", "/tokenFile", "/exec/command"] {
        if let Some(Value::String(path)) = entry.pointer_mut(field)
            && (field != "/exec/command" || path.contains(std::path::MAIN_SEPARATOR))
            && let Ok(absolute) = std::path::absolute(&*path)
        {
            *path = absolute.display().to_string();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "{current-context: a,
        contexts: [{name: a, context: {cluster: one, user: ann}}, {name: b, context: {cluster: one, user: ann}}],
        clusters: [{name: one, cluster: {server: 'https://one'}}], users: [{name: ann, user: {token: s3cret}}]}";

    fn write(dir: &tempfile::TempDir, config: &str) -> ConnectOptions {
        let path = dir.path().join("config");
        std::fs::write(&path, config).unwrap();
        ConnectOptions { kubeconfig: Some(path), ..ConnectOptions::default() }
    }

    #[test]
    fn flags_are_applied_to_a_complete_copy() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = ConnectOptions { namespace: Some("shop".into()), ..write(&dir, CONFIG) };
        options.impersonate.user = Some("bob".into());
        let child = ChildKubeconfig::read(&options, &Environment::default()).unwrap();
        let expected = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "a",
            "contexts": [
                {"name": "a", "context": {"cluster": "one", "user": OWN_NAME, "namespace": "shop"}},
                {"name": "b", "context": {"cluster": "one", "user": "ann"}},
            ],
            "clusters": [{"name": "one", "cluster": {"server": "https://one"}}],
            "users": [
                {"name": "ann", "user": {"token": "s3cret"}},
                {"name": OWN_NAME, "user": {"token": "s3cret", "as": "bob"}},
            ],
        });
        assert_eq!((child.copy, child.files, child.prefers_copy), (expected, None, true));
    }

    #[test]
    fn only_new_credentials_change_the_selection() {
        let (dir, environment) = (tempfile::tempdir().unwrap(), Environment::default());
        let first = ChildKubeconfig::read(&write(&dir, CONFIG), &environment).unwrap();
        assert_eq!((&first.files, first.prefers_copy), (&Some(vec![dir.path().join("config")]), true));
        let reread = |config: String| first.reread(&write(&dir, &config), &environment);
        for (old, new) in [("context: a", "context: b"), ("//one", "//two"), ("ann", "bob"), (CONFIG, "")] {
            let child = reread(CONFIG.replace(old, new));
            assert_eq!((&child.copy, child.files, child.prefers_copy), (&first.copy, None, true));
        }
        assert_eq!(reread(CONFIG.replacen("user: ann", "user: ann, namespace: other", 1)).copy, first.copy);
        assert_eq!(reread(CONFIG.replace("s3cret", "new")).copy["users"][0]["user"]["token"], "new");
    }

    #[test]
    fn a_refresh_token_stays_in_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let config = CONFIG.replace("token: s3cret", "auth-provider: {name: oidc, config: {refresh-token: s3cret}}");
        let options = ConnectOptions { namespace: Some("shop".into()), ..write(&dir, &config) };
        let child = ChildKubeconfig::read(&options, &Environment::default()).unwrap();
        assert!(!child.prefers_copy && !child.copy.to_string().contains("s3cret"));
    }
}
