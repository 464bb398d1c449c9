//! Edits at paths in plain and templated YAML, and appending a patch to a kustomization.

use rstest::rstest;

use super::*;
use crate::core::testing::containers;
use crate::manifest::{gotmpl, kustomization};

const CPU_QUANTITY: Shape = Shape::Quantity(ResourceKey::RequestsCpu);

fn cpu_250m() -> Resources {
    containers(&[("app", "requests.cpu=250m")])["app"]
}

fn in_document(document: usize, path: &str) -> Vec<Segment> {
    [vec![Segment::Document(document)], segments(path)].concat()
}

#[rstest]
#[case::empty("", "web:\n  resources:\n    requests:\n      cpu: 250m\n")]
#[case::empty_map("{}\n", "web:\n  resources:\n    requests:\n      cpu: 250m\n")]
#[case::no_parent("a: 1\n# end\n", "a: 1\nweb:\n  resources:\n    requests:\n      cpu: 250m\n# end\n")]
#[case::parent("web:\n  image: x\nb: 1\n", "web:\n  image: x\n  resources:\n    requests:\n      cpu: 250m\nb: 1\n")]
#[case::empty_parent("web: {}\n", "web:\n  resources:\n    requests:\n      cpu: 250m\n")]
#[case::wide("web:\n    a: 1\n", "web:\n    a: 1\n    resources:\n        requests:\n            cpu: 250m\n")]
#[case::block_scalar(
    "web:\n  a: |\n    x\n  b:\n    c: >\n      y\n\n  # end\nd: 1\n",
    "web:\n  a: |\n    x\n  b:\n    c: >\n      y\n  resources:\n    requests:\n      cpu: 250m\n\n  # end\nd: 1\n"
)]
#[case::kept_blank_lines(
    "web:\n  a: |+\n    x\n\nb: 1\n",
    "web:\n  resources:\n    requests:\n      cpu: 250m\n  a: |+\n    x\n\nb: 1\n"
)]
#[case::unterminated("web:\n  a: |\n    x", "web:\n  resources:\n    requests:\n      cpu: 250m\n  a: |\n    x")]
#[case::crlf(
    "web:\r\n  resources: {} # small\r\n",
    "web:\r\n  resources: # small\r\n    requests:\r\n      cpu: 250m\r\n"
)]
#[case::json("{\"web\": {\"a\": 1}}", "{\"web\": {\"a\": 1, \"resources\": {\"requests\": {\"cpu\": \"250m\"}}}}")]
fn missing_resources_are_created(#[case] text: &str, #[case] want: &str) {
    assert_eq!(
        set(text, &in_document(0, "web.resources"), Content::Values(Shape::Resources, &cpu_250m())).unwrap(),
        want
    );
}

#[rstest]
#[case::plain("a:\n  cpu: 1 # x\n", "a.cpu", "a:\n  cpu: 250m # x\n")]
#[case::quoted("a: {cpu: '1'}\n", "a.cpu", "a: {cpu: '250m'}\n")]
#[case::missing("b: 1\n", "a.cpu", "b: 1\na:\n  cpu: 250m\n")]
#[case::tagged_key("a:\n  !!merge <<: {b: 1}\n  c: 2\n", "a.cpu", "a:\n  !!merge <<: {b: 1}\n  c: 2\n  cpu: 250m\n")]
#[case::after_a_nested_block_scalar(
    "a:\n  b:\n    c: |\n      x\n  d: 1\n",
    "a.b.cpu",
    "a:\n  b:\n    c: |\n      x\n    cpu: 250m\n  d: 1\n"
)]
#[case::list("a:\n- cpu: 1\n- cpu: 2\n", "a[1].cpu", "a:\n- cpu: 1\n- cpu: 250m\n")]
fn a_single_quantity_is_set(#[case] text: &str, #[case] path: &str, #[case] want: &str) {
    assert_eq!(set(text, &in_document(0, path), Content::Values(CPU_QUANTITY, &cpu_250m())).unwrap(), want);
    assert_eq!(dotted(&in_document(0, path)), path);
}

#[test]
fn a_path_enters_documents_and_block_scalars() {
    let path = [in_document(1, "values"), in_document(0, "resources")].concat();
    assert_eq!(
        set("a: 1\n---\nvalues: |\n  b: 2\nc: 3\n", &path, Content::Values(Shape::Resources, &cpu_250m())).unwrap(),
        "a: 1\n---\nvalues: |\n  b: 2\n  resources:\n    requests:\n      cpu: 250m\nc: 3\n"
    );
}

#[rstest]
#[case::missing_item("a: [{b: 1}]\n", "a[3].resources", "does not exist")]
#[case::alias("a: &x {b: 1}\nresources: *x\n", "resources", "alias")]
#[case::aliased_requests("a: &x {memory: 1Gi}\nresources: {requests: *x}\n", "resources", "alias")]
#[case::anchor("resources: &x {requests: {cpu: 1}}\nb: *x\n", "resources", "alias")]
#[case::scalar("resources: small\n", "resources", "not a map")]
fn an_unsafe_edit_fails(#[case] text: &str, #[case] path: &str, #[case] want: &str) {
    let error = set(text, &in_document(0, path), Content::Values(Shape::Resources, &cpu_250m())).unwrap_err();
    assert!(error.text.contains(want), "{error:?}");
}

#[rstest]
#[case::plain_line("{{ $z := 1 }}\nzone: \"{{ env \"Z\" }}\"\ncpu: 1\n", true)]
#[case::action("cpu: {{ .Values.cpu }}\n", false)]
#[case::conditional("{{ if .Values.big }}\ncpu: 1\n{{ end }}\n", false)]
fn only_plain_lines_of_a_template_are_edited(#[case] text: &str, #[case] is_edited: bool) {
    let want = is_edited.then(|| text.replace("cpu: 1", "cpu: 250m"));
    assert_eq!(gotmpl::set(text, &in_document(0, "cpu"), Content::Values(CPU_QUANTITY, &cpu_250m())).ok(), want);
}

#[rstest]
#[case::none("resources: [a]", "resources: [a]\npatches:\n- path: new.yaml")]
#[case::empty_list("patches: []\nresources: [a]\n", "patches:\n- path: new.yaml\nresources: [a]\n")]
#[case::null("patches:\nresources: [a]\n", "patches:\n- path: new.yaml\nresources: [a]\n")]
#[case::indented("resources:\n  - a\n", "resources:\n  - a\npatches:\n  - path: new.yaml\n")]
#[case::flow("patches: [{path: a}] # end\n", "patches: [{path: a}, {path: new.yaml}] # end\n")]
#[case::json("{\"resources\": [\"a\"]}", "{\"resources\": [\"a\"], \"patches\": [{\"path\": \"new.yaml\"}]}")]
#[case::crlf("patches:\r\n  - path: a\r\n\r\n# b\r\n", "patches:\r\n  - path: a\r\n  - path: new.yaml\r\n\r\n# b\r\n")]
#[case::block_scalar(
    "patches:\n- patch: |-\n    a: 1\n\nb: 1\n",
    "patches:\n- patch: |-\n    a: 1\n- path: new.yaml\n\nb: 1\n"
)]
fn a_patch_is_appended_to_a_kustomization(#[case] text: &str, #[case] want: &str) {
    assert_eq!(kustomization::with_patch(text, "new.yaml", None, Layout::default()).unwrap(), want);
}

#[test]
fn a_container_with_aliased_resources_is_not_edited() {
    let text = "a: &x {limits: {memory: 1Gi}}\napp: {resources: *x}\n";
    let error = set(text, &in_document(0, "app"), Content::Values(Shape::Container, &cpu_250m())).unwrap_err();
    assert!(error.text.contains("alias"), "{error:?}");
}

#[test]
fn a_long_comment_does_not_hide_a_document() {
    let text = format!("a:\n{}  cpu: 1\n", "  # why\n".repeat(500));
    assert_eq!(json_documents(&text), [serde_json::json!({"a": {"cpu": 1}})]);
    assert_eq!(
        set(&text, &in_document(0, "a.cpu"), Content::Values(CPU_QUANTITY, &cpu_250m())).unwrap(),
        text.replace('1', "250m")
    );
}

#[rstest]
#[case::largest_integer("18446744073709551615", serde_json::json!(u64::MAX))]
#[case::larger_integer("32000000000000000000", serde_json::json!(3.2e19))]
#[case::negative("-32000000000000000000", serde_json::json!(-3.2e19))]
#[case::long_hexadecimal("0x1ffffffffffffffff", "0x1ffffffffffffffff".into())]
#[case::negative_hexadecimal("-0x1_ffff_ffff_ffff_ffff", "-0x1_ffff_ffff_ffff_ffff".into())]
#[case::commit_like_a_float("12e4567", "12e4567".into())]
fn a_huge_number_does_not_hide_its_document(#[case] scalar: &str, #[case] value: Json) {
    let text = format!("name: é\nfirst: {scalar}\nothers: [{scalar}, &x {scalar}, *x]\n");

    let expected = serde_json::json!({"name": "é", "first": value, "others": [value, value, value]});
    assert_eq!(json_documents(&text), [expected]);
}

#[rstest]
#[case::unclosed("a: [32000000000000000000\n")]
#[case::unknown_alias("a: 32000000000000000000\nb: *x\n")]
#[case::repeated_key("32000000000000000000: 1\n32000000000000000000: 2\n")]
fn a_huge_number_does_not_excuse_another_error(#[case] text: &str) {
    assert!(!is_unambiguous(text));
}
