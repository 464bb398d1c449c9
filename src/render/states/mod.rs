//! The generator of docs/reference/states.md.

mod decisions;
mod runs;
mod section;
mod workloads;

use self::section::Section;

const TITLE: &str = "# States, findings and decisions\n\nGenerated from `src/render/states/`; do not edit.\n";

const SECTIONS: [Section; 10] = [
    runs::STAGES,
    runs::STOPS,
    runs::OUTCOMES,
    runs::PROBLEMS,
    workloads::FINDINGS,
    workloads::VERDICTS,
    workloads::ATTENTION,
    workloads::MISSING,
    decisions::BRANCH,
    decisions::RULES,
];

/// The text of the page.
pub(crate) fn reference() -> String {
    let sections = SECTIONS.map(|section| section.to_string());
    format!("{TITLE}{}", sections.concat())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use syn::visit::Visit;

    use super::*;

    /// The string literals in the body of a function.
    struct Literals(Vec<String>);

    impl Visit<'_> for Literals {
        fn visit_lit_str(&mut self, literal: &syn::LitStr) {
            self.0.push(literal.value());
        }
    }

    /// Labels are not variants, so the compiler cannot tell that the page lacks one.
    #[rstest]
    #[case(include_str!("../followup.rs"), "state")]
    #[case(include_str!("../recommend/rules.rs"), "name")]
    #[case(include_str!("../rollout/wording.rs"), "short_state")]
    #[case(include_str!("../rollout/wording.rs"), "state_label")]
    #[case(include_str!("../rollout/wording.rs"), "outcome_label")]
    #[case(include_str!("../status/list.rs"), "present_state")]
    #[case(include_str!("../status/overview.rs"), "label")]
    fn every_label_on_screen_is_described(#[case] source: &str, #[case] function_name: &str) {
        let mut labels = Literals(Vec::new());
        for item in syn::parse_file(source).unwrap().items {
            if let syn::Item::Fn(function) = item
                && function.sig.ident == function_name
            {
                labels.visit_block(&function.block);
            }
        }
        assert!(!labels.0.is_empty(), "{function_name} has moved, or has no labels");

        let page = reference();
        for label in labels.0 {
            assert!(page.contains(&format!("`{label}`")), "describe `{label}` in src/render/states/");
        }
    }

    #[test]
    fn every_row_has_a_serialized_name_and_fills_its_columns() {
        let pinned = include_str!("../../../tests/fixtures/wire-names.txt");
        for section in SECTIONS {
            for row in section.rows {
                assert!(pinned.split([' ', '=', '\n']).any(|name| name == row.name), "JSON has no {}", row.name);
                assert_eq!(row.cells.len() + 1, section.columns.len(), "{}", row.name);
            }
        }
    }
}
