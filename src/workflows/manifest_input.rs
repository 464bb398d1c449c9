//! The manifests that `export` and `inject` read from a file or standard input, and the errors in them.

use std::io::{self, Read};

use crate::cli::environment;
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::source::SourceError;
use crate::source::diagnostic::InputError;
use crate::source::text::decode;

/// The input size limit, well above any realistic render.
const MAX_BYTES: u64 = 256 << 20;

/// The text of a file, or of standard input.
pub(crate) fn read_input(file: &str) -> CommandResult<String> {
    let mut bytes = Vec::new();
    let failed = |error: io::Error| {
        CommandError::new(ErrorKind::Usage, anyhow::Error::new(error).context(format!("cannot read {file}")))
    };
    let size = if file == "-" {
        environment::current().stdin().take(MAX_BYTES).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(environment::working_directory().join(file))
            .and_then(|opened| opened.take(MAX_BYTES).read_to_end(&mut bytes))
    };
    if size.map_err(failed)? as u64 >= MAX_BYTES {
        return Err(CommandError::usage(format!("{file} is larger than 256 MiB")));
    }
    decode(bytes).map_err(|line| SourceError::NotText { name: file.to_owned(), line }.into())
}

/// Adds the file name and source location to an error that was found in `text`.
pub(crate) fn diagnostic(error: InputError, file: &str, text: &str) -> CommandError {
    SourceError::from(Box::new(error.in_source(file, text))).into()
}

/// `export` and `inject` know only the templates of the kinds that can be resized.
pub(crate) fn require_template<'a>(mut workloads: impl Iterator<Item = &'a WorkloadRef>) -> CommandResult<()> {
    let Some(workload) = workloads.find(|workload| !workload.kind.is_resizable()) else { return Ok(()) };
    Err(CommandError::usage(format!("this command cannot write the values of {workload}"))
        .hint("`commit -f` can; or name the other workloads after the file"))
}
