//! Validation of the krew manifest and release archive against krew's checks (`ValidatePlugin`,
//! `validate-krew-manifest`, installation) and the krew-index review guidelines.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kapr::commands::help::reference::{self, ReferenceArgs};
use serde_json::Value;

const TEMPLATE: &str = "krew-manifest.yaml";
const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));
const PLACEHOLDER_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Renders the template as krew-release-bot does.
fn render_template() -> String {
    let template = std::fs::read_to_string(root().join(TEMPLATE)).unwrap();
    let mut out = String::new();
    for line in template.lines() {
        let indent = &line[..line.len() - line.trim_start().len()];
        let uri = line.trim().strip_prefix("{{addURIAndSha \"").and_then(|rest| rest.strip_suffix("\" .TagName }}"));
        // The bot always indents the `sha256` line by four spaces.
        let filled = uri.map(|uri| format!("{indent}uri: {uri}\n    sha256: {PLACEHOLDER_SHA256}"));
        out.push_str(filled.as_deref().unwrap_or(line));
        out.push('\n');
    }
    let out = out.replace("{{ .TagName }}", TAG);
    assert!(!out.contains("{{"), "unrendered placeholders remain:\n{out}");
    out
}

fn manifest() -> Value {
    serde_saphyr::from_str(&render_template()).unwrap()
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_else(|| panic!("no text at {pointer}"))
}

fn platforms(manifest: &Value) -> &[Value] {
    manifest.pointer("/spec/platforms").and_then(Value::as_array).unwrap()
}

#[test]
fn the_metadata_is_valid() {
    let manifest = manifest();
    assert_eq!(text(&manifest, "/apiVersion"), "krew.googlecontainertools.github.com/v1alpha2");
    assert_eq!(text(&manifest, "/kind"), "Plugin");
    let name = text(&manifest, "/metadata/name");
    assert!(name.chars().all(|c| c.is_ascii_lowercase()), "{name}: kubectl reads a dash as another command");
    let short = text(&manifest, "/spec/shortDescription");
    assert!(!short.is_empty() && !short.contains(['\r', '\n']), "{short:?}");
    let version = text(&manifest, "/spec/version").strip_prefix('v').unwrap();
    let parts = version.split('.').collect::<Vec<_>>();
    assert_eq!(parts.len(), 3, "{version}");
    assert!(parts.iter().all(|part| part.parse::<u32>().is_ok_and(|n| n.to_string() == *part)), "{version}");
}

#[test]
fn every_platform_is_valid() {
    let manifest = manifest();
    assert_ne!(platforms(&manifest).len(), 0);
    for platform in platforms(&manifest) {
        let uri = text(platform, "/uri");
        assert!(uri.starts_with("https://") && uri.contains(TAG), "{uri}");
        // Must be a string, so an all-digit checksum needs quotes.
        let sum = text(platform, "/sha256");
        assert!(sum.len() == 64 && sum.chars().all(|c| matches!(c, 'a'..='f' | '0'..='9')), "{sum}");
        let bin = text(platform, "/bin");
        assert!(!bin.contains(['/', '\\']), "{bin} must be in the root of the archive");
        assert!(platform.get("files").is_none(), "the default (everything) is right for a flat archive");
        let labels = platform.pointer("/selector/matchLabels").and_then(Value::as_object).unwrap();
        assert_eq!(labels.keys().map(String::as_str).collect::<Vec<_>>(), ["arch", "os"]);
        let known =
            [("linux", "amd64"), ("linux", "arm64"), ("darwin", "amd64"), ("darwin", "arm64"), ("windows", "amd64")];
        assert!(
            known.contains(&(text(platform, "/selector/matchLabels/os"), text(platform, "/selector/matchLabels/arch")))
        );
    }
}

/// Each platform has its own selector and archive.
#[test]
fn platforms_do_not_overlap() {
    let manifest = manifest();
    let selectors =
        platforms(&manifest).iter().map(|platform| platform["selector"].to_string()).collect::<BTreeSet<_>>();
    let archives = platforms(&manifest).iter().map(|platform| text(platform, "/uri")).collect::<BTreeSet<_>>();
    assert_eq!(selectors.len(), platforms(&manifest).len());
    assert_eq!(archives.len(), platforms(&manifest).len());
}

#[test]
fn descriptions_follow_the_krew_index_guidelines() {
    let manifest = manifest();
    let short = text(&manifest, "/spec/shortDescription");
    assert!(short.chars().count() <= 50, "{} characters: {short}", short.chars().count());
    assert!(!short.ends_with('.') && !short.to_lowercase().contains("kubectl"), "{short}");
    for field in ["/spec/description", "/spec/caveats"] {
        for line in text(&manifest, field).lines() {
            assert!(line.chars().count() <= 80, "{field}: {line}");
        }
    }
    assert!(!text(&manifest, "/spec/description").contains("kubectl kapr"), "no usage examples in a description");
    assert!(text(&manifest, "/spec/homepage").starts_with("https://"));
}

/// An entry of a tar archive.
#[derive(PartialEq, Debug)]
struct Member {
    name: String,
    /// The tar type flag: `'0'` is a regular file.
    kind: char,
    mode: u32,
    content: Vec<u8>,
}

fn members(archive: &Path) -> Vec<Member> {
    let packed = std::fs::read(archive).unwrap();
    assert_eq!(packed[..2], [0x1f, 0x8b], "the gzip magic number");
    let mut tar = Vec::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut tar).unwrap();
    let octal = |bytes: &[u8]| {
        let digits = std::str::from_utf8(bytes).unwrap().trim_matches(['\0', ' ']);
        u32::from_str_radix(digits, 8).unwrap()
    };
    // Each member is a 512-byte ustar header, then its content padded to 512 bytes. A block of zeros ends the archive.
    let mut files = Vec::new();
    let mut offset = 0;
    while tar[offset] != 0 {
        let header = &tar[offset..offset + 512];
        let name = std::str::from_utf8(&header[..100]).unwrap().trim_end_matches('\0').to_owned();
        let size = octal(&header[124..136]) as usize;
        let content = tar[offset + 512..offset + 512 + size].to_vec();
        files.push(Member { name, kind: char::from(header[156]), mode: octal(&header[100..108]), content });
        offset += 512 + size.div_ceil(512) * 512;
    }
    files
}

/// Runs `release/package` on a fake binary and returns the archive's path.
fn pack(os: &str, folder: &Path) -> PathBuf {
    pack_with_pages(os, folder, None)
}

fn pack_with_pages(os: &str, folder: &Path, pages: Option<&Path>) -> PathBuf {
    let binary = folder.join("built");
    std::fs::write(&binary, "not really a program").unwrap();
    let output = Command::new(root().join("release/package"))
        .args([binary.as_os_str(), os.as_ref(), "amd64".as_ref(), folder.as_os_str()])
        .args(pages)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// Checks the output of `release/package`.
#[test]
fn the_archive_can_be_installed() {
    let folder = tempfile::tempdir().unwrap();
    for (os, bin) in [("linux", "kubectl-kapr"), ("windows", "kubectl-kapr.exe")] {
        let archive = pack(os, folder.path());
        let manifest = manifest();
        let platform = platforms(&manifest)
            .iter()
            .find(|platform| text(platform, "/uri").ends_with(archive.file_name().unwrap().to_str().unwrap()))
            .unwrap_or_else(|| panic!("no platform downloads {}", archive.display()));
        assert_eq!(text(platform, "/bin"), bin);
        let members = members(&archive);
        let listing = members.iter().map(|member| (member.name.as_str(), member.kind, member.mode)).collect::<Vec<_>>();
        assert_eq!(listing, [("LICENSE", '0', 0o644), (bin, '0', 0o755)]);
        assert_eq!(members[1].content, b"not really a program");
    }
}

#[test]
fn the_archive_has_the_generated_man_pages() {
    let folder = tempfile::tempdir().unwrap();
    reference::run(&ReferenceArgs { dir: folder.path().to_owned() }, kapr::commands::command()).unwrap();

    let members = members(&pack_with_pages("linux", folder.path(), Some(&folder.path().join("docs/man"))));
    let page = members.iter().find(|member| member.name == "man/man1/kubectl-kapr-rollout.1").unwrap();
    assert!(String::from_utf8_lossy(&page.content).contains(".SH SYNOPSIS"));
}

#[test]
fn the_same_binary_gives_the_same_archive() {
    let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    assert_eq!(
        std::fs::read(pack("linux", first.path())).unwrap(),
        std::fs::read(pack("linux", second.path())).unwrap()
    );
}
