//! Invalid and malicious files, flags and names. Each must produce one actionable error and the documented exit code,
//! and change nothing. The secrets in URLs and kubeconfigs contain `hunter`, which must never be printed.

use std::fmt::Write as _;

use rstest::rstest;

use super::process::{Cluster, TestDir};

const HEAD: &str = "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\n";
const SPEC: &str = "spec:\n  workload: {kind: Deployment, name: web}\n";

/// A recommendation whose `spec` continues with these lines.
fn with_spec(rest: &str) -> Vec<u8> {
    format!("{HEAD}{SPEC}{rest}").into_bytes()
}

fn alias_bomb() -> Vec<u8> {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for i in 1..30 {
        writeln!(text, "a{i}: &a{i} [{}]", format!("*a{}, ", i - 1).repeat(9)).unwrap();
    }
    text.into_bytes()
}

fn many_containers() -> Vec<u8> {
    let mut items = String::new();
    for i in 0..100_000 {
        writeln!(items, "  - {{name: c{i}, requests: {{cpu: 1}}}}").unwrap();
    }
    with_spec(&format!("  containers:\n{items}"))
}

#[rstest]
#[case::unknown_field(&with_spec("  containers:\n  - name: app\n    requests: {cpuu: 1}\n"),
    &["file.yaml:7:16: unknown field \"cpuu\"", "did you mean \"cpu\"?"])]
#[case::unknown_section(&with_spec("  contianers:\n  - name: app\n"),
    &["file.yaml:5:3", "did you mean \"containers\"?"])]
#[case::wrong_quantity(&with_spec("  containers:\n  - name: app\n    requests: {cpu: 250x}\n"),
    &["file.yaml:7:21", "\"250x\" is not a quantity", "unknown unit \"x\""])]
#[case::wrong_setting(
    &with_spec("  containers:\n  - name: app\n    requests: {cpu: 1}\n  policy: {onDeferred: fial}\n"),
    &["file.yaml:8:24", "did you mean \"fail\"?"])]
#[case::zero_timeout(
    &with_spec("  containers:\n  - name: app\n    requests: {cpu: 1}\n  policy: {resizeTimeout: 0s}\n"),
    &["file.yaml:8:11", "resizeTimeout: must be greater than zero"])]
#[case::pause_too_long(&with_spec("  containers:\n  - name: app\n    requests: {cpu: 1}\n  policy: {pause: 900y}\n"),
    &["file.yaml:8:11", "pause: must be at most 365d"])]
#[case::wrong_kind(b"apiVersion: v1\nkind: Secret\ndata: {token: aGVsbG8=}\n", &["file.yaml:", "Secret"])]
#[case::too_large(&vec![b'#'; 257 << 20], &["file.yaml is 257.0 MiB: a recommendation file may be at most 256 MiB"])]
#[case::alias_bomb(&alias_bomb(), &["file.yaml:", "the YAML aliases expand to too much data"])]
#[case::a_hundred_thousand_containers(&many_containers(), &["names 100000 containers: at most 256 are allowed"])]
#[case::nul(&with_spec("  containers: \0\n"), &["file.yaml is not a text file: line 5 is neither"])]
#[case::escapes(&with_spec("  \"\x1b[2Jcontainers\": 1\n"), &["file.yaml:5:", "\\u{1b}"])]
#[case::escaped_escapes(&with_spec("  \"\\e[2J\\u202econtainers\": 1\n"), &["file.yaml:5:3", "\\u{1b}[2J"])]
#[case::binary(&[0xff, 1, 0, 1, 2],
    &["file.yaml is not a text file: line 1 is neither UTF-8 nor UTF-16; save it as UTF-8"])]
#[case::empty(b"", &["nothing to change: file.yaml is empty"])]
#[case::web_page(b"<!DOCTYPE html><html>\n", &["file.yaml:1:1"])]
#[case::name_with_escapes(&with_spec("  containers:\n  - name: \"a\\e[31m\"\n    requests: {cpu: 1}\n"),
    &["file.yaml:6:", "\\u{1b}[31m"])]
fn invalid_files_are_rejected(#[case] content: &[u8], #[case] expected: &[&str]) {
    let workdir = TestDir::new();
    workdir.put("file.yaml", content);
    workdir.run(&["revision", "-f", "file.yaml", "-n", "shop"]).assert_error(2, expected);
}

#[rstest]
#[case::absent("none.yaml", "none.yaml does not exist")]
#[case::escapes_in_the_name("no\x1b[2Jfile", "no\\u{1b}[2Jfile does not exist")]
#[case::empty_folder("folder", "directory folder has no .yaml, .yml or .json file")]
#[case::connection_refused(
    "https://ann:hunter2@127.0.0.1:1/x.yaml?sig=hunter3",
    "cannot get https://127.0.0.1:1/x.yaml?..."
)]
#[case::no_host("http://ann:hunter2@:x/", "is not a valid URL")]
#[case::missing_colon("https//ann:hunter2@example.com/x", "https//...@example.com/x does not exist")]
#[case::plain_http("http://ann:hunter2@example.com/x", "http://example.com/x is not allowed: use https")]
#[case::another_scheme("ftp://ann:hunter2@example.com/x", "ftp://example.com/x is not allowed: use https")]
#[case::endless("/dev/zero", "/dev/zero is more than 256.0 MiB")]
fn unreadable_sources_are_rejected(#[case] source: &str, #[case] expected: &str) {
    let workdir = TestDir::new();
    std::fs::create_dir(workdir.dir.path().join("folder")).unwrap();
    let mut output = workdir.run(&["revision", "-f", source, "-n", "shop"]);
    assert!(!output.stderr.contains("hunter"), "{}", output.stderr);
    // On a busy machine, a notice about the slow read comes first.
    output.stderr = output.stderr.split_inclusive('\n').skip_while(|line| line.starts_with("waiting for")).collect();
    output.assert_error(2, &[expected]);
}

#[test]
#[cfg(unix)]
fn a_blocked_pipe_prints_a_notice() {
    let workdir = TestDir::new();
    let pipe = workdir.dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut child = workdir.command(&["revision", "-f", "pipe", "-n", "shop"]).spawn().unwrap();
    let mut line = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(child.stderr.take().unwrap()), &mut line).unwrap();
    assert_eq!(line, "waiting for end of input on pipe (press Ctrl-C to cancel)\n");
    // Input that arrives after the notice is still read.
    std::fs::write(&pipe, with_spec("  containers:\n  - name: app\n    requests: {cpu: 1}\n")).unwrap();
    assert!(child.wait_with_output().unwrap().status.success());
}

#[rstest]
#[case::timeout(&["--timeout=0s"], &["--timeout", "must be greater than zero"])]
#[case::resize_timeout(&["--resize-timeout=0s"], &["--resize-timeout", "must be greater than zero"])]
#[case::pause(&["--pause=9999999y"], &["--pause", "must be at most 365d"])]
#[case::timeout_too_long(&["--timeout=18446744073709551615s"], &["--timeout", "must be at most 365d"])]
#[case::request_timeout(&["--request-timeout=18446744073709551615"], &["--request-timeout", "must be at most 365d"])]
#[case::invalid_duration(&["--pause=soon"], &["--pause", "\"soon\" is not a duration", "such as 30s, 5m or 1h30m"])]
#[case::zero_in_flight(&["--max-in-flight=0"], &["--max-in-flight", "1 or more"])]
#[case::too_many(&["--max-in-flight=99999999999999999999"], &["--max-in-flight"])]
#[case::no_step(&["--steps="], &["--steps", "no steps given"])]
#[case::decreasing_steps(&["--steps=50%,10%"], &["--steps", "steps must not decrease"])]
#[case::above_100_percent(&["--steps=101%"], &["--steps", "1% to 100%"])]
#[case::unknown_key(&["--set=app=request.cpu=1"], &["did you mean \"requests.cpu\"?", "column 5"])]
#[case::wrong_unit(&["--set=app=requests.cpu=1Qi"], &["column 18", "is not a quantity"])]
#[case::negative(&["--set=app=requests.cpu=-1"], &["is negative"])]
#[case::too_large(&["--set=app=requests.memory=9999999999E"], &["is too large"])]
#[case::escapes(&["--set=a\x1b[2J=requests.cpu=1"], &["container name \"a\\u{1b}[2J\" is not a valid name"])]
#[case::namespace(&["-n", "../kube-system"], &["namespace \"../kube-system\" is not a valid name"])]
#[tokio::test(flavor = "multi_thread")]
async fn invalid_flags_are_rejected(#[case] extra_args: &[&str], #[case] expected: &[&str]) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--yes", "--set=app=requests.cpu=150m"];
    workdir.run(&[&rollout[..], extra_args].concat()).assert_error(2, expected);
    cluster.assert_untouched();
}

#[rstest]
#[case::no_such_workload(&["deploy/wbe", "--set=app=requests.cpu=1"], 7,
    &["deployment \"wbe\" not found in namespace \"shop\"", "kubectl get deployments -n shop"])]
#[case::no_such_container(&["deploy/web", "--set=ap=requests.cpu=1"], 7,
    &["none of the 3 pods of deployment/web is eligible", "has no container \"ap\"; did you mean \"app\"?"])]
#[case::no_similar_container(&["deploy/web", "--set=nginx=requests.cpu=1"], 7,
    &["has no container \"nginx\"; it has app"])]
#[case::unknown_type(&["cronjob/web", "--set=app=requests.cpu=1"], 2, &["known types are deployment"])]
#[case::not_a_name(&["deploy/..", "--set=app=requests.cpu=1"], 2, &["is not a valid name"])]
#[case::query_in_the_name(&["deploy/web?dryRun=All", "--set=app=requests.cpu=1"], 2, &["is not a valid name"])]
#[case::no_values(&["deploy/web"], 2, &["no recommendation was given"])]
#[case::empty(&["deploy/", "--set=app=requests.cpu=1"], 2, &["names no workload"])]
#[tokio::test(flavor = "multi_thread")]
async fn missing_or_invalid_targets(#[case] extra_args: &[&str], #[case] code: i32, #[case] expected: &[&str]) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    workdir.run(&[&["rollout", "-n", "shop", "--yes"], extra_args].concat()).assert_error(code, expected);
    cluster.assert_untouched();
}

#[rstest]
#[case("status")]
#[case("history")]
#[case("resume")]
#[case("rollback")]
#[case("abort")]
#[case("denied")]
fn malicious_names_fail_with_a_printable_error(#[case] verb: &str) {
    let workdir = TestDir::new();
    for name in ["deploy/../x", "deploy/..", "deploy/a%2e", "deploy/a\x1b[2J", "deploy/a\u{202e}b"] {
        let output = workdir.run(&[verb, name, "-n", "shop", "--server=http://127.0.0.1:1"]);
        // Either the invalid name (2) or the unreachable server (1) is reported first.
        assert!(matches!(output.code, Some(1 | 2)), "{output:?}");
        super::process::assert_printable(&output.stderr);
    }
}

#[rstest]
#[case::folder("folder", "kubeconfig folder is a directory, not a file")]
#[case::empty("empty", "no current context is set in empty")]
#[case::garbage("garbage", "cannot read kubeconfig garbage")]
#[case::nul("nul", "kubeconfig nul is not valid: unexpected character")]
#[case::absent("absent", "kubeconfig absent does not exist")]
#[case::invalid_user("invalid-user", "user \"ann\" in kubeconfig invalid-user is not valid")]
fn invalid_kubeconfigs_are_rejected(#[case] name: &str, #[case] expected: &str) {
    let workdir = TestDir::new();
    std::fs::create_dir(workdir.dir.path().join("folder")).unwrap();
    workdir.put("empty", "");
    workdir.put("garbage", (0..=255).collect::<Vec<u8>>());
    workdir.put("nul", "clusters: [\0\x1b[2J");
    workdir.put(
        "invalid-user",
        "current-context: dev\ncontexts: [{name: dev, context: {cluster: one, user: ann}}]\n\
         clusters: [{name: one, cluster: {server: 'https://127.0.0.1:1'}}]\nusers:\n- name: ann\n  user: s3cret-hunter\n",
    );
    for command in [&["status"][..], &["check"], &["rollout", "deploy/web", "--set=a=requests.cpu=1", "--yes"]] {
        let output = workdir.run(&[command, &["--kubeconfig", name]].concat());
        output.assert_error(2, &[expected, "hint: specify another file with --kubeconfig"]);
        assert!(!output.stderr.contains("hunter"), "{}", output.stderr);
    }
}
