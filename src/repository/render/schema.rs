//! Validation against a chart's values schema. Helm downloads a schema's references each time, so such a schema is
//! checked once, with all edits. A schema without any is checked with each edit, which costs no request.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::Renderer;
use super::build::HelmBuild;
use super::tool::{SCHEMA_MISMATCH, ToolError};
use super::unpack::Unpacked;
use crate::repository::files::Snapshot;

pub(super) const SCHEMA: &str = "values.schema.json";

static EXTERNAL_REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""\$(?:ref|dynamicRef)"\s*:\s*"[^#"]"#).expect("the pattern is valid"));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Validation {
    Skip,
    Check,
}

/// What is known about some values beyond their render.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SchemaCheck {
    Passed,
    Failed,
    /// The schema's references are unavailable, or have been downloaded for other values.
    NotChecked,
}

pub(super) fn has_external_reference(schema: &str) -> bool {
    EXTERNAL_REFERENCE.is_match(schema)
}

impl Renderer {
    fn wants_validation(&self, helm: &HelmBuild) -> bool {
        !helm.skips_schema && !self.tools.is_offline && !self.tools.is_untrusted
    }

    /// For an ordinary render.
    pub(super) fn validation(&self, helm: &HelmBuild, unpacked: &Unpacked) -> Validation {
        if self.wants_validation(helm) && !unpacked.chart.has_remote_schema {
            Validation::Check
        } else {
            Validation::Skip
        }
    }

    /// Whether ordinary renders leave out a check that is wanted.
    pub(crate) fn leaves_out_schema(&self, snapshot: Snapshot<'_>, helm: &HelmBuild, release: Option<&Value>) -> bool {
        let unpacked = self.chart(snapshot, &helm.chart, release);
        self.wants_validation(helm) && unpacked.is_ok_and(|unpacked| unpacked.chart.has_remote_schema)
    }

    pub(crate) fn check_schema(
        &self,
        snapshot: Snapshot<'_>,
        helm: &HelmBuild,
        release: Option<&Value>,
    ) -> SchemaCheck {
        let Ok(unpacked) = self.chart(snapshot, &helm.chart, release) else { return SchemaCheck::NotChecked };
        match self.run_template(snapshot, helm, release, &unpacked, Validation::Check) {
            Ok(_) => SchemaCheck::Passed,
            Err(ToolError::InvalidInput(_, SCHEMA_MISMATCH)) => SchemaCheck::Failed,
            Err(_) => SchemaCheck::NotChecked,
        }
    }

    /// Only the first values of each chart are checked.
    pub(crate) fn check_schema_once(
        &self,
        snapshot: Snapshot<'_>,
        helm: &HelmBuild,
        release: Option<&Value>,
    ) -> SchemaCheck {
        let values = self.effective_values(snapshot, helm, release);
        let check = || CheckedValues { values: values.clone(), result: self.check_schema(snapshot, helm, release) };
        let first = self.schema_checks.get_or_compute(helm.chart.clone(), check);
        if first.values == values { first.result } else { SchemaCheck::NotChecked }
    }
}

/// The one check of a chart.
#[derive(Clone, Debug)]
pub(super) struct CheckedValues {
    values: Value,
    result: SchemaCheck,
}
