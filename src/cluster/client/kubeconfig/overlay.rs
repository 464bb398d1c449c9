//! A kubeconfig that gives a child process the connection that kapr's flags select.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{choose, load, selects_cluster};
use crate::cluster::client::config::override_cluster;
use crate::cluster::client::credentials::override_user;
use crate::cluster::client::environment::Environment;
use crate::cluster::client::error::ConnectError;
use crate::cluster::client::options::ConnectOptions;

/// The name of an entry that the kubeconfig does not have.
const OWN_NAME: &str = "kapr";

/// A kubeconfig with one context, to be listed before `files` in `$KUBECONFIG`.
pub(crate) struct Overlay {
    pub context: Option<String>,
    /// It copies the cluster and the user only if `files` cannot provide them, because they may hold credentials.
    pub document: Value,
    pub files: Vec<PathBuf>,
    /// Whether `files` alone select another cluster or user.
    pub is_required: bool,
}

pub(crate) fn of(options: &ConnectOptions, environment: &Environment) -> Result<Overlay, ConnectError> {
    let loaded = load(options, environment)?;
    let files = loaded.files.iter().filter(|path| path.is_file()).filter_map(|path| std::path::absolute(path).ok());
    let files = files.collect::<Vec<_>>();
    let mut selected = match &environment.pod {
        Some(pod) if !selects_cluster(&loaded, options)? => {
            let path = |name: &str| Some(pod.service_account.join(name).display().to_string());
            let mut selected = choose(
                &super::MergedKubeconfig::default(),
                &ConnectOptions { server: Some(pod.server.clone()), ..ConnectOptions::default() },
            )?;
            (selected.cluster.server, selected.cluster.certificate_authority) =
                (Some(pod.server.clone()), path("ca.crt"));
            selected.user.token_file = path("token").filter(|_| options.token.is_none());
            selected
        }
        _ => choose(&loaded, options)?,
    };
    let stored = [json!(selected.cluster), json!(selected.user)];
    override_cluster(&mut selected.cluster, options);
    override_user(&mut selected.user, options);
    let name = selected.context.as_deref().unwrap_or(OWN_NAME);
    let mut document =
        json!({"apiVersion": "v1", "kind": "Config", "current-context": name, "contexts": [{"name": name}]});
    let has_pipe = files.len() < loaded.files.len();
    let mut is_required = has_pipe || options.cluster.is_some() || options.user.is_some();
    is_required |= options.context.is_some() && options.context != loaded.current_context;
    let entries = [
        ("cluster", &selected.cluster_name, json!(selected.cluster)),
        ("user", &selected.user_name, json!(selected.user)),
    ];
    for ((kind, name, mut entry), stored) in entries.into_iter().zip(stored) {
        is_required |= entry != stored;
        document["contexts"][0]["context"][kind] = name.as_deref().unwrap_or(OWN_NAME).into();
        if has_pipe || entry != stored || name.is_none() {
            make_paths_absolute(&mut entry);
            // Whoever spent this copy could not save its successor, which would log the user out.
            if let Some(Value::Object(oidc)) = entry.pointer_mut("/auth-provider/config") {
                oidc.remove("refresh-token");
            }
            document[format!("{kind}s")] = json!([{"name": name.as_deref().unwrap_or(OWN_NAME), kind: entry}]);
        }
    }
    Ok(Overlay { context: selected.context, document, files, is_required })
}

/// The overlay is in another directory, against which kubectl would resolve relative paths.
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

    #[test]
    fn credentials_are_copied_only_if_a_flag_changes_the_user() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let config = "{current-context: b, contexts: [{name: a, context: {cluster: one, user: ann}}],
            clusters: [{name: one, cluster: {server: 'https://one'}}], users: [{name: ann, user: {token: s3cret}}]}";
        std::fs::write(&path, config).unwrap();
        let mut options =
            ConnectOptions { kubeconfig: Some(path.clone()), context: Some("a".into()), ..ConnectOptions::default() };
        let overlay = of(&options, &Environment::default()).unwrap();
        let contexts = json!([{"name": "a", "context": {"cluster": "one", "user": "ann"}}]);
        let expected = json!({"apiVersion": "v1", "kind": "Config", "current-context": "a", "contexts": contexts});
        assert_eq!((overlay.document, overlay.files, overlay.is_required), (expected, vec![path], true));

        options.impersonate.user = Some("bob".into());
        let document = of(&options, &Environment::default()).unwrap().document;
        assert_eq!(document["users"], json!([{"name": "ann", "user": {"token": "s3cret", "as": "bob"}}]));
        assert!(document["clusters"].is_null());
    }
}
