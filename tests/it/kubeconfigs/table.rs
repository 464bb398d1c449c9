//! The kubeconfigs, variables and flags that kapr and kubectl are given, and what the server must then see:
//! `SCHEME [CLIENT CERTIFICATE] [AUTHORIZATION] [as USER] [in GROUP] [EXTRA=VALUE] [at PATH] [-n NAMESPACE]`.
//! `refused: TEXT` expects both to fail, and kapr's error to contain TEXT. `A | kubectl: B` is a known difference
//! (see docs/installation.md). [`super::fixture::Fixture::fill`] explains the placeholders.

const TLS: &str = "server: HTTPS, certificate-authority: ca.crt";
const PLAIN: &str = "server: HTTP";
const EMBEDDED: &str = "server: HTTPS, certificate-authority-data: BASE64(ca.crt)";
const CERTIFICATE: &str = "client-certificate: ann.crt, client-key: ann.key";

/// A name, the fields of the cluster and of the user, the flags, and the result.
#[rustfmt::skip]
pub const ENTRIES: &[(&str, &str, &str, &str, &str)] = &[
    ("token", TLS, "token: t", "", "https Bearer t"),
    ("password", TLS, "username: u, password: p", "", "https Basic dTpw"),
    ("user_name_alone", TLS, "username: u", "", "https Basic dTo="),
    ("certificate", TLS, CERTIFICATE, "", "https ann"),
    ("plugin", TLS, "exec: PLUGIN", "", "https Bearer of-the-plugin"),
    ("token_file", TLS, "tokenFile: token", "", "https Bearer of-the-file"),
    ("token_file_before_token", TLS, "tokenFile: token, token: t", "", "https Bearer of-the-file"),
    ("token_where_the_file_is_missing", TLS, "tokenFile: none, token: t", "", "https Bearer t"),
    ("no_plugin_with_a_token", TLS, "exec: PLUGIN, token: t", "", "https Bearer t"),
    ("no_plugin_with_a_certificate", TLS, "exec: PLUGIN, client-certificate: ann.crt, client-key: ann.key", "",
        "https ann"),
    ("no_plugin_with_a_password", TLS, "exec: PLUGIN, username: u, password: p", "", "https Basic dTpw"),
    ("key_without_certificate", TLS, "client-key: ann.key, token: t", "", "https Bearer t"),
    ("certificate_without_key", TLS, "client-certificate: ann.crt", "",
        "refused: the client key of user \"ann\" is missing"),
    ("token_and_password", TLS, "token: t, username: u, password: p", "",
        "refused: user \"ann\" has both a token and a user name"),
    ("token_file_and_password", TLS, "tokenFile: token, username: u, password: p", "",
        "https Basic dTpw | kubectl: refused: "),
    ("plugin_and_provider", TLS, "exec: PLUGIN, auth-provider: {name: oidc}", "",
        "refused: both a credential plugin and"),
    ("impersonation", TLS, "token: t, as: eve, as-groups: [g], as-user-extra: {k: [v]}", "",
        "https Bearer t as eve in g k=v"),
    ("groups_without_a_user", TLS, "token: t, as-groups: [g]", "", "refused: names no user (--as)"),
    // Without TLS.
    ("http_token", PLAIN, "token: t", "", "http"),
    ("http_password", PLAIN, "username: u, password: p", "", "http"),
    ("http_plugin", PLAIN, "exec: PLUGIN", "", "http"),
    ("http_missing_token_file", PLAIN, "tokenFile: none", "", "http"),
    ("http_token_flag", PLAIN, "", "--token x", "http"),
    ("http_server_flag", TLS, "token: t", "--server HTTP", "http"),
    ("http_impersonation", PLAIN, "token: t, as: eve", "", "http as eve"),
    ("no_scheme_is_http", "server: BARE, insecure-skip-tls-verify: true", "token: t", "", "http"),
    // Flags that override the user.
    ("token_flag", TLS, "token: t", "--token x", "https Bearer x"),
    ("token_flag_and_plugin", TLS, "exec: PLUGIN", "--token x", "https Bearer x"),
    ("token_flag_and_certificate", TLS, CERTIFICATE, "--token x", "https ann Bearer x"),
    ("token_flag_and_token_file", TLS, "tokenFile: token", "--token x", "https Bearer of-the-file"),
    ("token_flag_and_password", TLS, "username: u, password: p", "--token x", "refused: both a token and a user name"),
    ("certificate_flags", TLS, CERTIFICATE, "--client-certificate DIR/bob.crt --client-key DIR/bob.key", "https bob"),
    ("certificate_flags_and_token", TLS, "token: t", "--client-certificate DIR/bob.crt --client-key DIR/bob.key",
        "https bob Bearer t"),
    ("certificate_flags_and_plugin", TLS, "exec: PLUGIN", "--client-certificate DIR/bob.crt --client-key DIR/bob.key",
        "https bob"),
    ("as_flag", TLS, "token: t, as: bob, as-groups: [g], as-user-extra: {k: [v]}", "--as eve --as-user-extra l=w",
        "https Bearer t as eve in g k=v l=w"),
    ("as_group_flag_alone", TLS, "token: t", "--as-group g", "refused: names no user (--as)"),
    ("password_flags", TLS, "", "--username u --password p", "refused: --username | kubectl: https Basic dTpw"),
    ("cache_flag", TLS, "token: t", "--cache-dir DIR/cache", "refused: --cache-dir | kubectl: https Bearer t"),
    ("version_flag", TLS, "token: t", "--match-server-version=false",
        "refused: --match-server-version | kubectl: https Bearer t"),
    ("user_flag", TLS, "token: t", "--user eve", "https Bearer of-eve"),
    ("unknown_user_flag", TLS, "token: t", "--user eva", "refused: user \"eva\" does not exist; known users: ann, eve"),
    ("empty_flags", TLS, "token: t", "--context= --cluster= --user= --server= --token= --tls-server-name=",
        "https Bearer t"),
    ("empty_path_flags", TLS, "token: t", "--kubeconfig= --certificate-authority= --client-certificate= --client-key=",
        "https Bearer t"),
    ("boolean_as_a_digit", "server: HTTPS", "token: t", "--insecure-skip-tls-verify=1", "https Bearer t"),
    // Server certificate verification.
    ("system_roots", "server: HTTPS", "token: t", "", "refused: certificate"),
    ("server_certificate_as_ca", "server: HTTPS, certificate-authority: server.crt", "token: t", "", "https Bearer t"),
    ("other_authority", "server: HTTPS, certificate-authority: other.crt", "token: t", "", "refused: certificate"),
    ("insecure", "server: HTTPS, insecure-skip-tls-verify: true", "token: t", "", "https Bearer t"),
    ("insecure_with_authority", "server: HTTPS, certificate-authority: ca.crt, insecure-skip-tls-verify: true", "token: t", "",
        "refused: both a certificate authority and insecure"),
    ("authority_flag_over_insecure", "server: HTTPS, insecure-skip-tls-verify: true", "token: t", "--certificate-authority DIR/other.crt",
        "refused: certificate"),
    ("good_authority_flag", "server: HTTPS, insecure-skip-tls-verify: true", "token: t", "--certificate-authority DIR/ca.crt",
        "https Bearer t"),
    ("insecure_flag_over_authority", "server: HTTPS, certificate-authority: none.crt", "token: t", "--insecure-skip-tls-verify",
        "https Bearer t"),
    ("insecure_flag_is_false", "server: HTTPS, insecure-skip-tls-verify: true", "token: t", "--insecure-skip-tls-verify=false",
        "refused: certificate | kubectl: https Bearer t"),
    ("both_flags", "server: HTTPS", "token: t", "--insecure-skip-tls-verify --certificate-authority DIR/ca.crt",
        "refused: both a certificate authority and insecure"),
    ("other_name", "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside", "token: t", "",
        "refused: certificate"),
    ("name_flag", "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside", "token: t", "--tls-server-name inside",
        "https Bearer t"),
    ("server_flag_drops_the_name", "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside", "token: t", "--server HTTPS",
        "https Bearer t"),
    ("cluster_flag", TLS, "token: t", "--cluster plain", "http"),
    // Encodings.
    ("wrapped_base64", "server: HTTPS, certificate-authority-data: WRAPPED(ca.crt)",
        "client-certificate-data: WRAPPED(ann.crt), client-key-data: WRAPPED(ann.key)", "", "https ann"),
    ("x509_v1", TLS, "client-certificate: old.crt, client-key: old.key", "", "https old"),
    ("key_of_another_certificate", TLS, "client-certificate: ann.crt, client-key: bob.key", "",
        "refused: does not match its certificate"),
    ("empty_fields", TLS, "token: t, client-certificate-data: '', username: '', exec: null", "", "https Bearer t"),
    ("repeated_key", TLS, "token: s, token: t", "", "https Bearer t"),
    ("token_ends_in_a_newline", TLS, r#"token: "t\n""#, "", "https Bearer t | kubectl: refused: "),
    ("token_of_two_lines", TLS, r#"token: "t\nu""#, "", "refused: the token of user \"ann\" contains a line break"),
    ("empty_plugin_fields", TLS, "exec: {V1BETA1, command: cat, args: [DIR/empty-fields.json]}", "", "https Bearer t"),
    ("text_like_a_huge_number", TLS, "as: é, token: 12e4567, as: 1e999", "", "https Bearer 12e4567 as 1e999"),
    ("variable_without_a_value", TLS, "exec: {V1BETA1, command: ./login,
        env: [{name: AWS_PROFILE, value: prod}, {name: AWS_PROFILE}, {name: OTHER, value: null}]}", "", "https Bearer login--0"),
    ("extension_without_a_body", "server: HTTP, extensions: [{name: a}]", "", "", "http"),
    ("parent_directory_is_lexical", TLS, "tokenFile: none/../token", "", "https Bearer of-the-file"),
    // The oidc auth provider.
    ("oidc", TLS, "auth-provider: {name: oidc, config: {ISSUER, id-token: FRESH}}", "", "https Bearer FRESH"),
    ("oidc_refresh", TLS, "auth-provider: {name: oidc, config: {ISSUER, id-token: EXPIRED, refresh-token: first}}", "",
        "https Bearer FRESH"),
    ("oidc_without_an_id_token", TLS, "auth-provider: {name: oidc, config: {ISSUER, refresh-token: first}}", "",
        "https Bearer FRESH"),
    ("oidc_rejected", TLS, "auth-provider: {name: oidc, config: {ISSUER, id-token: EXPIRED, refresh-token: spent}}", "",
        "refused: rejected the refresh-token"),
    ("oidc_expired", TLS, "auth-provider: {name: oidc, config: {ISSUER, id-token: EXPIRED}}", "",
        "refused: no valid id-token"),
    ("token_flag_and_oidc", TLS, "auth-provider: {name: oidc, config: {ISSUER, id-token: FRESH}}", "--token x",
        "https Bearer x"),
    // The entries that the providers' tools write, with a local script in place of each plugin.
    ("eks", EMBEDDED, "exec: {V1BETA1, command: ./login, args: [--region, eu-west-1, eks, get-token, --output, json],
        env: [{name: AWS_PROFILE, value: prod}]}", "", "https Bearer login-prod-6"),
    ("gke", EMBEDDED, "exec: {V1BETA1, command: ./login, installHint: Install it, provideClusterInfo: true}", "",
        "https Bearer login--0-with-cluster"),
    ("aks_admin", EMBEDDED, "client-certificate-data: BASE64(ann.crt), client-key-data: BASE64(ann.key), token: t", "",
        "https ann Bearer t"),
    ("aks_entra", EMBEDDED, "exec: {V1BETA1, command: ./login, args: [get-token, --login, azurecli], env: null,
        interactiveMode: IfAvailable, provideClusterInfo: false}", "", "https Bearer login--3"),
    ("openshift", "server: HTTPS, insecure-skip-tls-verify: true", "token: sha256~a_b", "", "https Bearer sha256~a_b"),
    ("rancher", "server: 'HTTPS/k8s/clusters/c-m-1', certificate-authority-data: WRAPPED(ca.crt)",
        "token: 'kubeconfig-u-1:x'", "", "https Bearer kubeconfig-u-1:x at /k8s/clusters/c-m-1"),
    ("teleport", "server: HTTPS, certificate-authority-data: BASE64(ca.crt), tls-server-name: inside,
        extensions: [{name: teleport.dev/profile, extension: example.test}]",
        "exec: {V1BETA1, command: cat, args: [DIR/certificate.json], env: null}", "", "https ann"),
];

const NO_CURRENT_CONTEXT: &str = "{apiVersion: v1, kind: Config, preferences: {}, current-context: '', users: [],
    clusters: [{name: one, cluster: {server: HTTP}}], contexts: [{name: dev, context: {cluster: one, user: ''}}]}";
const VALID: &str = "{apiVersion: v1, kind: Config, current-context: prod, users: [{name: ann, user: {token: t}}],
    clusters: [{name: two, cluster: {server: HTTPS, certificate-authority: ca.crt}}, {name: one, cluster: {server: HTTP}}],
    contexts: [{name: prod, context: {cluster: two, user: ann}}, {name: dev, context: {cluster: two, user: ann}}]}";
/// Invalid and dangling entries.
const BROKEN: &str = "{apiVersion: v1, kind: Config, current-context: nowhere,
    contexts: [{name: nowhere, context: {cluster: gone, user: gone}}, {name: bare, context: {user: gone}}, {name: nothing},
        {name: plain, context: {cluster: plain, user: gone}}],
    clusters: [{name: plain, cluster: {server: HTTP}}, {name: bad, cluster: {server: 'x:y:z', certificate-authority: none}}],
    users: [{name: bad, user: {client-certificate: none, exec: {interactiveMode: Sometimes, args: null}}}]}";

const NAMESPACED: &str = "{current-context: c, contexts: [{name: c, context: {cluster: one, namespace: shop}}],
    clusters: [{name: one, cluster: {server: HTTP}}]}";
const DEFAULT_NAMESPACE: &str =
    "{current-context: c, contexts: [{name: c, context: {cluster: one, namespace: default}}],
    clusters: [{name: one, cluster: {server: HTTP}}]}";
const ONLY_A_NAMESPACE: &str = "{current-context: c, contexts: [{name: c, context: {namespace: shop}}]}";
const ONLY_A_USER: &str =
    "{current-context: c, contexts: [{name: c, context: {user: ann}}], users: [{name: ann, user: {as: eve}}]}";
const UNNAMED: &str = "{contexts: [{name: '', context: {namespace: shop}}], users: [{user: {token: t}}],
    clusters: [{name: '', cluster: {server: HTTPS, certificate-authority: ca.crt}}]}";
const LATER_DOCUMENTS: &str =
    "{kind: Config, apiVersion: v1}\n---\nclusters: [{name: two, cluster: {server: HTTP}}]\n---\ntext";
const STRAY_FIELD: &str = "contexts: [{name: prod, user: eve, context: {cluster: one}}]";
const REPEATED_NAME: &str = "users: [{name: ann, user: {token: one}}, {name: ann, user: {token: two}}]";

/// A name, the files, the command line, and the result. The files are `DIR/config-N`, and all are in `KUBECONFIG`
/// unless the command line sets it. `POD=1` mounts a service account of the namespace `runners`, and `HOME=1` puts the
/// first file into `~/.kube/config`.
#[rustfmt::skip]
pub const FILES: &[(&str, &[&str], &str, &str)] = &[
    ("empty_current_context_is_skipped", &[NO_CURRENT_CONTEXT, VALID], "", "https Bearer t"),
    ("first_current_context_wins", &[VALID, BROKEN], "", "https Bearer t"),
    ("first_entry_wins_without_merging", &[VALID, NO_CURRENT_CONTEXT], "--context dev", "https Bearer t"),
    ("unused_broken_entries", &[BROKEN, VALID], "--context prod", "https Bearer t"),
    ("missing_user_is_ignored_over_http", &[BROKEN], "--context plain", "http"),
    ("missing_cluster_is_ignored_with_a_server_flag", &[BROKEN], "--server HTTP", "http"),
    ("unknown_context", &[BROKEN, VALID], "--context prd",
        "refused: context \"prd\" does not exist; known contexts: bare, dev, nothing, nowhere, plain, prod"),
    ("unknown_cluster", &[VALID], "--cluster three",
        "refused: cluster \"three\" does not exist; known clusters: one, two"),
    ("unnamed_entries", &[UNNAMED], "POD=1", "https Bearer t -n shop"),
    ("later_documents_do_not_override", &[LATER_DOCUMENTS, VALID], "", "https Bearer t"),
    ("later_documents_are_read", &["{kind: Config}\n---\ncontexts: [{name: late, context: {cluster: one}}]", VALID],
        "--context late", "http | kubectl: refused: "),
    ("wrong_kind", &["{apiVersion: v1, kind: Pod}", VALID], "", "https Bearer t | kubectl: refused: "),
    ("stray_field", &[STRAY_FIELD, VALID], "", "http"),
    ("repeated_name", &[REPEATED_NAME, VALID], "", "https Bearer one | kubectl: refused: "),
    // Which files are read.
    ("home", &[VALID], "HOME=1 KUBECONFIG= --certificate-authority DIR/ca.crt", "https Bearer t"),
    ("variable_before_home", &[VALID, NAMESPACED], "HOME=1 KUBECONFIG=DIR/config-1", "http -n shop"),
    ("flag_before_variable", &[VALID, NAMESPACED], "--kubeconfig DIR/config-1", "http -n shop"),
    ("missing_and_repeated_files", &[VALID], "KUBECONFIG=DIR/none::DIR/config-0:DIR/config-0", "https Bearer t"),
    ("empty_file", &["", VALID], "", "https Bearer t"),
    ("missing_file_of_the_flag", &[VALID], "--kubeconfig DIR/none", "refused: does not exist"),
    ("invalid_file", &[VALID, "clusters: [oops"], "", "refused: is not valid"),
    ("no_current_context", &[NO_CURRENT_CONTEXT], "", "refused: no current context | kubectl: http at /default-server"),
    // The namespace.
    ("namespace_flag", &[NAMESPACED], "-n other", "http -n other"),
    ("pod_namespace_outside_a_pod", &[VALID], "POD_NAMESPACE=ci", "https Bearer t"),
    ("pod_with_a_kubeconfig", &[VALID], "POD=1", "https Bearer t -n runners"),
    ("pod_namespace", &[VALID], "POD=1 POD_NAMESPACE=ci", "https Bearer t -n ci"),
    ("context_before_pod", &[NAMESPACED], "POD=1 POD_NAMESPACE=ci", "http -n shop"),
    ("explicit_default_before_pod", &[DEFAULT_NAMESPACE], "POD=1", "http"),
    ("flag_before_pod", &[VALID], "POD=1 -n default", "https Bearer t"),
    // The pod's own cluster.
    ("in_cluster", &[], "POD=1", "https Bearer of-the-pod -n runners"),
    ("in_cluster_with_an_empty_file", &[""], "POD=1 POD_NAMESPACE=ci", "https Bearer of-the-pod -n ci"),
    ("in_cluster_without_a_current_context", &[NO_CURRENT_CONTEXT], "POD=1", "https Bearer of-the-pod -n runners"),
    ("in_cluster_with_a_namespace", &[ONLY_A_NAMESPACE], "POD=1", "https Bearer of-the-pod -n shop"),
    ("in_cluster_with_a_token", &[], "POD=1 --token x", "https Bearer x -n runners"),
    ("server_flag_in_a_pod", &[], "POD=1 --server HTTP", "http -n runners"),
    ("impersonation_in_a_pod", &[], "POD=1 --as eve",
        "https Bearer of-the-pod as eve -n runners | kubectl: http as eve at /default-server -n runners"),
    ("impersonating_user_in_a_pod", &[ONLY_A_USER], "POD=1",
        "https Bearer of-the-pod as eve -n runners | kubectl: http as eve at /default-server -n runners"),
    ("request_timeout_in_a_pod", &[], "POD=1 --request-timeout 30s",
        "https Bearer of-the-pod -n runners | kubectl: http at /default-server -n runners"),
    ("certificate_flags_in_a_pod", &[], "POD=1 --client-certificate DIR/bob.crt --client-key DIR/bob.key",
        "https bob Bearer of-the-pod -n runners | kubectl: https Bearer of-the-pod -n runners"),
    ("unknown_user_in_a_pod", &[], "POD=1 --user eva", "refused: user \"eva\" does not exist"),
    ("missing_cluster_in_a_pod", &[BROKEN], "POD=1",
        "refused: cluster \"gone\" does not exist | kubectl: https Bearer of-the-pod -n runners"),
];
