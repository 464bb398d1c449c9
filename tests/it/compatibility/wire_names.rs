//! Pins the field names and enum values of everything that is serialized. They are read from the source, so that rare
//! outputs are covered too.
//!
//! Each line of the pinned file is the set of names of one type, variant, `json!` object or code table. The file has no
//! Rust names or paths, so moves and renames do not affect it. Append new lines; never change an existing one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use heck::{ToKebabCase as _, ToLowerCamelCase as _};
use regex::Regex;
use syn::visit::{self, Visit};
use syn::{Attribute, Fields, Ident};

const PINNED: &str = "tests/fixtures/wire-names.txt";

/// A `match` with fewer string results than this is not treated as a table of codes.
const MIN_CODE_TABLE_ROWS: usize = 4;

/// The names of one group, which is one line of the pinned file.
type Names = BTreeSet<String>;

#[derive(Default)]
struct Collector {
    groups: BTreeSet<Names>,
    /// The groups of the structs, by their names.
    structs: BTreeMap<String, Names>,
    /// The group of a struct, and the name of a type that is flattened into it.
    flattened: Vec<(Names, String)>,
    /// Whether `json!` in the current file builds output rather than an API request.
    is_output_file: bool,
}

/// The comma-separated arguments of `#[NAME(…)]`.
fn arguments(attributes: &[Attribute], name: &str) -> Vec<String> {
    let lists = attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident(name))
        .filter_map(|attribute| attribute.meta.require_list().ok());
    let text = lists.map(|list| list.tokens.to_string()).collect::<Vec<_>>().join(",");
    text.replace([' ', '"'], "").split(',').map(str::to_owned).collect()
}

fn has_argument(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    arguments(attributes, name).iter().any(|item| item.rsplit("::").next() == Some(argument))
}

fn serde_option(attributes: &[Attribute], key: &str) -> Option<String> {
    arguments(attributes, "serde").iter().find_map(|item| Some(item.strip_prefix(key)?.strip_prefix('=')?.to_owned()))
}

fn wire_name(ident: &Ident, attributes: &[Attribute], rule: Option<&str>) -> String {
    let name = ident.to_string();
    serde_option(attributes, "rename").unwrap_or_else(|| match rule {
        None => name,
        Some("camelCase") => name.to_lower_camel_case(),
        Some("kebab-case") => name.to_kebab_case(),
        Some("lowercase") => name.to_lowercase(),
        Some(other) => panic!("unsupported rename rule {other}"),
    })
}

fn field_names(fields: &Fields, rule: Option<&str>) -> Names {
    let serialized = fields.iter().filter(|field| {
        // A flattened field with its own serializer writes its name, and further fields beside it.
        let is_replaced_by_its_fields =
            has_argument(&field.attrs, "serde", "flatten") && serde_option(&field.attrs, "serialize_with").is_none();
        !has_argument(&field.attrs, "serde", "skip") && !is_replaced_by_its_fields
    });
    serialized.filter_map(|field| Some(wire_name(field.ident.as_ref()?, &field.attrs, rule))).collect()
}

fn string_literal(expression: &syn::Expr) -> Option<String> {
    let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) = expression else { return None };
    Some(text.value())
}

impl Visit<'_> for Collector {
    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if !has_argument(&item.attrs, "cfg", "test") {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        if has_argument(&item.attrs, "derive", "Serialize") {
            let names = field_names(&item.fields, serde_option(&item.attrs, "rename_all").as_deref());
            for field in item.fields.iter().filter(|field| has_argument(&field.attrs, "serde", "flatten")) {
                let syn::Type::Path(inner) = &field.ty else { continue };
                self.flattened.extend(inner.path.get_ident().map(|inner| (names.clone(), inner.to_string())));
            }
            self.structs.insert(item.ident.to_string(), names.clone());
            self.groups.insert(names);
        }
    }

    /// Collects the variants as `TAG=name`, and the fields of each struct variant as a separate group.
    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        if !has_argument(&item.attrs, "derive", "Serialize") || has_argument(&item.attrs, "serde", "untagged") {
            return;
        }
        let [tag, rule, field_rule] =
            ["tag", "rename_all", "rename_all_fields"].map(|key| serde_option(&item.attrs, key));
        let name = |variant: &syn::Variant| {
            format!(
                "{}={}",
                tag.as_deref().unwrap_or_default(),
                wire_name(&variant.ident, &variant.attrs, rule.as_deref())
            )
        };
        self.groups.insert(item.variants.iter().map(name).collect());
        for variant in item.variants.iter().filter(|variant| matches!(variant.fields, Fields::Named(_))) {
            let rule = serde_option(&variant.attrs, "rename_all").or_else(|| field_rule.clone());
            self.groups
                .insert(field_names(&variant.fields, rule.as_deref()).into_iter().chain([name(variant)]).collect());
        }
    }

    /// Collects the keys of a `json!` object, as `key=value` where the value is a one-word string literal.
    fn visit_macro(&mut self, call: &syn::Macro) {
        if self.is_output_file && call.path.segments.last().is_some_and(|last| last.ident == "json") {
            static ENTRY: LazyLock<Regex> = LazyLock::new(|| Regex::new(r#""(\w+)" :(?: "(\w+)")?"#).unwrap());
            let text = call.tokens.to_string();
            let name = |captures: regex::Captures<'_>| {
                captures.iter().skip(1).flatten().map(|part| part.as_str()).collect::<Vec<_>>().join("=")
            };
            self.groups.insert(ENTRY.captures_iter(&text).map(name).collect());
        }
    }

    /// Collects the key of `out["key"] = …`.
    fn visit_expr_assign(&mut self, assign: &syn::ExprAssign) {
        if let (true, syn::Expr::Index(target)) = (self.is_output_file, &*assign.left) {
            self.groups.insert(string_literal(&target.index).into_iter().collect());
        }
        visit::visit_expr_assign(self, assign);
    }

    /// Collects a `match` that is a table of codes, such as ineligibility reasons. Each column is one group.
    fn visit_expr_match(&mut self, table: &syn::ExprMatch) {
        let rows = table.arms.iter().map(|arm| match &*arm.body {
            syn::Expr::Array(row) => row.elems.iter().collect(),
            single => vec![single],
        });
        let rows = rows.collect::<Vec<_>>();
        for column in 0..rows.iter().map(Vec::len).max().unwrap_or_default() {
            let codes = rows.iter().filter_map(|row| string_literal(row.get(column)?)).collect::<Names>();
            let are_single_words = codes.iter().all(|code| !code.is_empty() && !code.contains(' '));
            if !self.is_output_file && codes.len() >= MIN_CODE_TABLE_ROWS && are_single_words {
                self.groups.insert(codes);
            }
        }
        visit::visit_expr_match(self, table);
    }
}

fn collect(path: &Path, collector: &mut Collector) {
    if path.ends_with("sandbox") || path.to_string_lossy().contains("test") {
        return;
    }
    if path.is_dir() {
        path.read_dir().unwrap().for_each(|entry| collect(&entry.unwrap().path(), collector));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        collector.is_output_file = ["src/render", "src/cli", "src/workflows", "src/commands", "src/error.rs"]
            .iter()
            .any(|folder| path.starts_with(folder));
        collector.visit_file(&syn::parse_file(&std::fs::read_to_string(path).unwrap()).unwrap());
    }
}

/// The `groups` that are not a subset of any group in `within`, one per line.
fn missing(groups: &BTreeSet<Names>, within: &BTreeSet<Names>) -> String {
    let missing = groups.iter().filter(|group| !group.is_empty() && !within.iter().any(|other| group.is_subset(other)));
    missing.map(|group| group.iter().cloned().collect::<Vec<_>>().join(" ") + "\n").collect()
}

#[test]
fn serialized_names_are_unchanged() {
    let mut collector = Collector::default();
    collect(Path::new("src"), &mut collector);
    let pinned = std::fs::read_to_string(PINNED).unwrap();
    let pinned = pinned.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect();

    let joined = collector.flattened.iter().filter_map(|(outer, inner)| Some(outer | collector.structs.get(inner)?));
    let written = joined.chain(collector.groups.iter().cloned()).collect();

    let (lost, new) = (missing(&pinned, &written), missing(&collector.groups, &pinned));
    assert!(lost.is_empty(), "keep these names, with #[serde(rename)] if necessary:\n{lost}");
    assert!(new.is_empty(), "append these lines to {PINNED}:\n{new}");
}
