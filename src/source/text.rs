//! Text decoding, splitting into YAML or JSON documents, and deserialization with error positions.

use std::marker::PhantomData;
use std::ops::Range;

use serde::de::{DeserializeOwned, DeserializeSeed, IgnoredAny};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::{ErrorKind, ScanError};
use serde_saphyr::{
    Deserializer, Error, ExternalMessageSource, Location, Options, from_str_with_options,
    with_deserializer_from_str_with_options,
};

use super::diagnostic::{InputError, SourceSpan};
use super::invisible;
use super::spreadsheet::is_spreadsheet;
use crate::core::base::did_you_mean::nearest;
use crate::core::base::quote::{escape_unprintable, quote};

/// Maximum nesting depth, well above that of a recommendation in a list.
const MAX_DEPTH: usize = 64;

/// The byte order mark.
const BOM: char = '\u{feff}';

const EXPECTED_OBJECT: &str = "expected a Recommendation, a VerticalPodAutoscaler or a KRR report";

/// Commonly misplaced fields: the field, a valid sibling that identifies the context, and a hint.
const MISPLACED_FIELDS: [(&str, &str, &str); 2] = [
    ("resources", "requests", "put requests and limits next to the container's name, not under resources"),
    ("namespace", "kind", "the namespace of a recommendation is written as metadata.namespace"),
];

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. The error is the number of the first line
/// with invalid bytes or a NUL character.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, usize> {
    let utf16 = |to_code_unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| to_code_unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
        let mut line = 1;
        let text = char::decode_utf16(units).map(|character| {
            let character = character.map_err(|_| line)?;
            line += usize::from(character == '\n');
            Ok(character)
        });
        text.collect::<Result<String, usize>>()
    };
    // Without a byte order mark, UTF-16 is recognized by the zero byte of its first character.
    let text = match bytes.as_slice() {
        [0xFE, 0xFF, ..] | [0, 1..=0xFF, ..] => utf16(u16::from_be_bytes)?,
        [0xFF, 0xFE, ..] | [1..=0xFF, 0, ..] => utf16(u16::from_le_bytes)?,
        _ => String::from_utf8(bytes).or_else(|error| {
            // Excel saves a table in the system's own encoding. The cells that count have only ASCII.
            let lossy = String::from_utf8_lossy(error.as_bytes());
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            if is_spreadsheet(&lossy) {
                Ok(lossy.into_owned())
            } else {
                Err(valid.split(|byte| *byte == b'\n').count())
            }
        })?,
    };
    if let Some(at) = text.find('\0') {
        return Err(text[..at].matches('\n').count() + 1);
    }
    if !text.contains(BOM) {
        return Ok(text);
    }
    // Each of several concatenated files may have a byte order mark.
    Ok(text.split_inclusive('\n').map(|line| line.strip_prefix(BOM).unwrap_or(line)).collect())
}

/// Whether the text has a table as terminals show it: with borders, or with kubectl's upper-case headers.
pub(crate) fn is_text_table(text: &str) -> bool {
    const BORDERS: [char; 3] = ['|', '│', '┃'];
    let is_row = |line: &str| line.trim_start().starts_with(BORDERS) && line.matches(BORDERS).count() > 2;
    let is_header = |line: &str| {
        line.split_whitespace().count() > 2 && line.chars().all(|c| c.is_ascii_uppercase() || c == ' ' || c == '-')
    };
    let is_manifest = text.contains("apiVersion");
    !is_manifest && text.lines().any(|line| is_row(line) || is_header(line))
}

/// One YAML document or top-level JSON value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Document<'a> {
    /// Starts at 1 and counts empty documents.
    pub number: usize,
    pub text: &'a str,
    /// The document's byte offset in the whole input.
    pub start: usize,
    /// The number of lines and columns that precede the document in the whole input.
    before: (usize, usize),
}

/// Converts increasing byte offsets to line numbers in one pass.
pub(crate) struct LineCounter<'a> {
    text: &'a str,
    at: usize,
    count: usize,
}

impl<'a> LineCounter<'a> {
    pub(crate) const fn new(text: &'a str) -> Self {
        Self { text, at: 0, count: 0 }
    }

    /// The number of lines before offset `at`, which must not decrease between calls.
    pub(crate) fn count_before(&mut self, at: usize) -> usize {
        self.count += self.text[self.at..at].matches('\n').count();
        self.at = at;
        self.count
    }
}

pub(crate) fn documents(text: &str) -> Vec<Document<'_>> {
    let (mut documents, mut lines) = (Vec::new(), LineCounter::new(text));
    for range in split_json(text).unwrap_or_else(|| split_yaml(text)) {
        let (at, line) = (range.start, lines.count_before(range.start));
        let column = text[..at].rsplit('\n').next().map_or(0, |line_prefix| line_prefix.chars().count());
        documents.push(Document { number: documents.len() + 1, text: &text[range], start: at, before: (line, column) });
    }
    documents
}

/// Treats the rest of the text, from offset `start`, as one document.
pub(crate) fn document_from(text: &str, start: usize) -> Document<'_> {
    Document { number: 1, text: &text[start..], start, before: (text[..start].matches('\n').count(), 0) }
}

/// Splits a stream of JSON values. `None` if the text is not valid JSON.
fn split_json(text: &str) -> Option<Vec<Range<usize>>> {
    if !text.trim_start().starts_with(['{', '[']) {
        return None;
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut ranges, mut start) = (Vec::new(), text.len() - text.trim_start().len());
    while let Some(value) = values.next() {
        value.ok()?;
        let end = values.byte_offset();
        ranges.push(start..end);
        start = end + text[end..].len() - text[end..].trim_start().len();
    }
    Some(ranges)
}

/// Splits at `---` and `...` lines. This needs no parser, because YAML forbids them in content, even in block scalars.
fn split_yaml(text: &str) -> Vec<Range<usize>> {
    let (mut ranges, mut start, mut at, mut in_document) = (Vec::new(), 0, 0, false);
    // Whether only blank lines and comments have followed the start of the text or the last bare marker.
    let mut is_before_content = true;
    for raw in text.split_inclusive('\n') {
        let line = raw.strip_prefix(BOM).unwrap_or(raw);
        let ends_marker = |rest: &str| rest.is_empty() || rest.starts_with(char::is_whitespace);
        let has_marker = |marker: &str| line.strip_prefix(marker).is_some_and(ends_marker);
        if in_document && has_marker("---") {
            ranges.push(start..at);
            start = at;
        }
        // A byte order mark may precede each document, and is not part of it.
        let has_bom = raw.starts_with(BOM);
        if has_bom && (is_before_content || has_marker("---")) {
            start = at + BOM.len_utf8();
        }
        let is_bare_marker = (has_marker("---") || has_marker("...")) && line.trim_end().len() == 3;
        let is_blank_or_comment = line.trim().is_empty() || line.starts_with('#');
        is_before_content = is_bare_marker || (is_before_content && is_blank_or_comment);
        at += raw.len();
        if has_marker("...") {
            ranges.extend(in_document.then_some(start..at));
            (start, in_document) = (at, false);
        } else {
            // Comments and directives belong to the document that follows.
            in_document |= !line.trim_start().is_empty() && !line.starts_with(['#', '%']);
        }
    }
    ranges.extend(in_document.then_some(start..at));
    ranges
}

impl Document<'_> {
    /// Like [`Self::read`], but prefixes syntax errors with "not valid YAML". Use it for the first parse.
    pub(crate) fn read_checking_syntax<T: DeserializeOwned>(&self) -> Result<T, InputError> {
        from_str_with_options(self.text, options()).map_err(|error| {
            let input_error = self.input_error(&error);
            let is_syntax =
                matches!(error, Error::ExternalMessage { .. } | Error::Eof { .. } | Error::UnknownAnchor { .. });
            match error {
                _ if is_syntax => InputError { text: format!("not valid YAML: {}", input_error.text), ..input_error },
                Error::Unexpected { expected: "mapping start", .. } => {
                    InputError { text: EXPECTED_OBJECT.to_owned(), ..input_error }
                }
                _ => input_error,
            }
        })
    }

    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, InputError> {
        self.read_with(PhantomData::<T>)
    }

    pub(crate) fn read_with<'de, S: DeserializeSeed<'de>>(&'de self, seed: S) -> Result<S::Value, InputError> {
        let read = |deserializer: Deserializer<'de, '_>| seed.deserialize(deserializer);
        with_deserializer_from_str_with_options(self.text, options(), read).map_err(|error| self.input_error(&error))
    }

    /// Adds a cause that the document's author cannot see, if there is one.
    pub(crate) fn explain(&self, error: InputError) -> InputError {
        let (lines_before, _) = self.before;
        match invisible::cause(self.text, lines_before + 1, error.span.map(|span| span.line)) {
            Some(cause) => InputError { text: format!("{}; {cause}", error.text), ..error },
            None => error,
        }
    }

    /// Converts a parser location to a position in the whole text.
    pub(crate) fn span(&self, location: Location) -> SourceSpan {
        let at_least_one = |number: u64| usize::try_from(number).unwrap_or(1).max(1);
        let (line, column) = (at_least_one(location.line()), at_least_one(location.column()));
        self.to_absolute(SourceSpan { line, column, width: at_least_one(location.span().len()) })
    }

    /// Converts a position in the document to one in the whole text.
    pub(crate) fn to_absolute(self, span: SourceSpan) -> SourceSpan {
        let (lines_before, columns_before) = self.before;
        let column = if span.line == 1 { columns_before + span.column } else { span.column };
        SourceSpan { line: lines_before + span.line, column, ..span }
    }

    /// The position of a syntax error in the whole text.
    pub(crate) fn syntax_error_span(&self, error: &ScanError) -> SourceSpan {
        let reported = SourceSpan { line: error.marker().line(), column: error.marker().col() + 1, width: 1 };
        self.to_absolute(match error.kind() {
            // The parser reports the start of the scalar that precedes the tab.
            ErrorKind::TabInPlainScalar => indentation_tab_after(self.text, reported.line).unwrap_or(reported),
            _ => reported,
        })
    }

    fn input_error(&self, error: &Error) -> InputError {
        if let Error::ExternalMessage { source, .. } = error
            && let ExternalMessageSource::Parser(syntax_error) = &**source
        {
            return InputError::at(self.syntax_error_span(syntax_error), error_message(error));
        }
        let span = error.location().filter(|location| *location != Location::UNKNOWN).map(|at| self.span(at));
        InputError { span, text: error_message(error) }
    }
}

/// The first tab after line `line_number` that indents content. Blank lines and comments may have tabs.
fn indentation_tab_after(text: &str, line_number: usize) -> Option<SourceSpan> {
    text.lines().enumerate().skip(line_number).find_map(|(index, line)| {
        let content = line.trim_start_matches([' ', '\t']);
        let tab = line[..line.len() - content.len()].find('\t')?;
        let has_content = !content.is_empty() && !content.starts_with('#');
        has_content.then_some(SourceSpan { line: index + 1, column: tab + 1, width: 1 })
    })
}

/// File size is already limited, so only nesting depth and alias expansion need a budget.
fn options() -> Options {
    let unlimited = usize::MAX;
    let budget = serde_saphyr::budget! {
        max_depth: MAX_DEPTH, max_events: unlimited, max_nodes: unlimited, max_documents: unlimited, max_total_scalar_bytes: unlimited,
        enforce_alias_anchor_ratio: false,
    };
    // Existing files may quote their numbers and booleans.
    serde_saphyr::options! {
        budget: budget, with_snippet: false, coerce_quoted_scalars: true, reject_tagged_field_names: false,
    }
}

/// Formats a deserialization error for the file's author.
fn error_message(error: &Error) -> String {
    let misplaced_hint = |given: &str, expected: &[&'static str]| {
        let is_misplaced = |(field, sibling, _): &&(&str, &str, &str)| *field == given && expected.contains(sibling);
        MISPLACED_FIELDS.iter().find(is_misplaced).map(|(.., hint)| (*hint).to_owned())
    };
    let hint_for = |given: &str, expected: &[&'static str], what: &str| match nearest(given, expected.iter().copied()) {
        Some(closest) => format!("did you mean {closest:?}?"),
        None => format!("{what} {}", expected.join(", ")),
    };
    match error {
        Error::SerdeUnknownField { field, expected, .. } => {
            let unknown =
                || format!("unknown field {}; {}", quote(field), hint_for(field, expected, "valid fields are"));
            misplaced_hint(field, expected).unwrap_or_else(unknown)
        }
        Error::SerdeUnknownVariant { variant, expected, .. } => {
            format!("{} is not a valid value; {}", quote(variant), hint_for(variant, expected, "write one of"))
        }
        Error::SerdeMissingField { field, .. } => format!("{field} is missing here"),
        Error::DuplicateMappingKey { key, .. } => {
            format!("field {} is duplicated", quote(key.as_deref().unwrap_or("")))
        }
        Error::AliasError { error, .. } => error_message(error),
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => format!("nested more than {MAX_DEPTH} levels deep"),
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } | Error::AliasReplayStackDepthExceeded { .. } => {
            "the YAML aliases expand to too much data: replace them with their values".to_owned()
        }
        Error::NullIntoString { .. } => "a value is missing here".to_owned(),
        Error::Unexpected { expected: "mapping start", .. } => "a mapping is expected here".to_owned(),
        Error::Unexpected { expected: "sequence start", .. } => "a list is expected here".to_owned(),
        Error::Unexpected { expected: "string scalar", .. } => "a single value is expected here".to_owned(),
        Error::ExternallyTaggedEnumExpectedScalarOrMapping { .. } => "a single word is expected here".to_owned(),
        // Omit the value, which may be a secret.
        Error::SerdeInvalidType { expected, .. } | Error::SerdeInvalidValue { expected, .. } => {
            format!("this is not {expected}")
        }
        // `ty` is a Rust type name, such as `u32` or `i64`.
        Error::InvalidScalar { ty, .. } if ty.starts_with(['u', 'i']) => "this is not a whole number".to_owned(),
        other => {
            let text = other.to_string();
            // Drop the parser's position, which is relative to the document.
            escape_unprintable(text.rsplit_once(" at line ").map_or(&text, |(text, _)| text))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[rstest]
    #[case("a: ü\n".into())]
    #[case("\u{feff}a: ü\n".into())]
    #[case(utf16("\u{feff}a: ü\n", u16::to_le_bytes))]
    #[case(utf16("\u{feff}a: ü\n", u16::to_be_bytes))]
    #[case(utf16("a: ü\n", u16::to_le_bytes))]
    #[case(utf16("a: ü\n", u16::to_be_bytes))]
    fn decodes_utf8_and_utf16(#[case] bytes: Vec<u8>) {
        assert_eq!(decode(bytes), Ok("a: ü\n".to_owned()));
    }

    #[test]
    fn a_number_or_a_boolean_may_be_quoted() {
        let document = documents("['3', \"true\"]")[0];

        assert_eq!(document.read::<(u32, bool)>().ok(), Some((3, true)));
    }

    #[test]
    fn concatenated_files_may_each_have_a_byte_order_mark() {
        assert_eq!(decode("\u{feff}{}\n\u{feff}{}\n".into()), Ok("{}\n{}\n".to_owned()));
    }

    #[rstest]
    #[case("Scan done\n\n| Namespace | Name | Type |\n| shop | web | Deployment |\n", true)]
    #[case("┏━━━┳━━━┓\n┃ Namespace ┃ Name ┃\n", true)]
    #[case("NAME   MODE   CPU   MEM\nweb    Off    25m   64Mi\n", true)]
    #[case("apiVersion: v1\nnote: |\n  | a | b |\n", false)]
    #[case("a: [\n", false)]
    fn text_tables_are_recognized(#[case] text: &str, #[case] expected: bool) {
        assert_eq!(is_text_table(text), expected);
    }

    #[rstest]
    #[case(b"a: 1\nb: \xfc\n", 2)]
    #[case(b"a: 1\n\nb: \0\n", 3)]
    #[case(b"\xff\xfea\0\n\0\x00\xd8", 2)]
    fn invalid_bytes_report_their_line(#[case] bytes: &[u8], #[case] line: usize) {
        assert_eq!(decode(bytes.to_vec()), Err(line));
    }

    #[rstest]
    #[case("a: 1\n", &[(1, (0, 0), "a: 1\n")])]
    #[case("# head\n%YAML 1.2\n---\na: |\n ---\n--- {b: 1}\n", &[(1, (0, 0), "# head\n%YAML 1.2\n---\na: |\n ---\n"), (2, (5, 0), "--- {b: 1}\n")])]
    #[case("---\n---\r\na: 1\r\n...\r\n# end\r\n", &[(1, (0, 0), "---\n"), (2, (1, 0), "---\r\na: 1\r\n...\r\n")])]
    #[case("{\"a\": 1} {\"b\":\n2}\n{}", &[(1, (0, 0), "{\"a\": 1}"), (2, (0, 9), "{\"b\":\n2}"), (3, (2, 0), "{}")])]
    #[case("{a: 1}\n---\n{}", &[(1, (0, 0), "{a: 1}\n"), (2, (1, 0), "---\n{}")])]
    #[case("\u{feff}a: 1\n---\n\u{feff}b: 1\n\u{feff}---\nc: 1", &[(1, (0, 1), "a: 1\n"), (2, (2, 1), "b: 1\n"), (3, (3, 1), "---\nc: 1")])]
    #[case("", &[])]
    fn splits_documents(#[case] text: &str, #[case] want: &[(usize, (usize, usize), &str)]) {
        let actual = documents(text)
            .into_iter()
            .map(|document| (document.number, document.before, document.text))
            .collect::<Vec<_>>();
        assert_eq!(actual, want);
    }

    #[rstest]
    #[case::after_a_plain_scalar("a: 1\n\tb: 2\n", (2, 1))]
    #[case::after_spaces("a:\n  b: 1\n  \tc: 2\n", (3, 3))]
    #[case::after_blank_lines("a: 1\r\n\r\n\t\r\n\tb: 2\r\n", (4, 1))]
    #[case::in_a_block_scalar("a: |\n\tb\n", (2, 1))]
    #[case::in_a_later_document("a: 1\n---\na: 1\n\tb: 2\n", (4, 1))]
    fn a_tab_in_the_indentation_is_reported_at_the_tab(#[case] text: &str, #[case] want: (usize, usize)) {
        let error = documents(text).last().unwrap().read_checking_syntax::<IgnoredAny>().unwrap_err();
        assert_eq!(error.span.map(|span| (span.line, span.column)), Some(want), "{}", error.text);
    }

    proptest! {
        #[test]
        fn documents_never_exceed_the_text(text in "(\\.|-|---|\\.\\.\\.|\n|\r| |a: 1|\\{|\\}|%|#|ü){0,30}") {
            let total_len = documents(&text).iter().map(|document| document.text.len()).sum::<usize>();
            prop_assert!(total_len <= text.len());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = decode(bytes);
        }
    }
}
