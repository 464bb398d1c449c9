//! The flags that many commands share. `kubectl kapr options` lists them once, and each command's help leaves them out.

use clap::{Arg, Args as _, Command};

use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::prometheus::PrometheusFlags;

pub(super) const FOOTER: &str = "Use \"kubectl kapr options\" for the connection, output and Prometheus flags.";

const SHARED_HEADINGS: [&str; 3] = ["Connection options", "Output options", "Prometheus options"];

/// The first flag of a heading stays, to show that the command queries Prometheus.
const PROMETHEUS_URL: &str = "prometheus_url";

pub(super) fn is_shared(arg: &Arg) -> bool {
    arg.get_id() != PROMETHEUS_URL && arg.get_help_heading().is_some_and(|heading| SHARED_HEADINGS.contains(&heading))
}

/// The flag still works, and is in completions, man pages and the reference.
pub(super) fn without_help(arg: Arg) -> Arg {
    arg.hide_short_help(true).hide_long_help(true)
}

pub(crate) fn text() -> String {
    let about = "Every command accepts the connection and output flags. Those that have --prometheus-url accept the other \
                 Prometheus flags too.";
    let command = Command::new("options").disable_help_flag(true).max_term_width(100);
    let command = PrometheusFlags::augment_args(OutputFlags::augment_args(KubeFlags::augment_args(command)));
    let command = command.about(about).long_about(about).help_template("{about-with-newline}\n{all-args}");
    command.mut_args(|arg| arg.hide_short_help(false)).render_long_help().to_string()
}
