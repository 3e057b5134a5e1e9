//! `cargo xtask release`: builds the files of a release.

use crate::plan;
use crate::step::{Program, Step};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Package this binary instead of compiling one with link-time and profile-guided optimization.
    #[arg(long, value_name = "PATH")]
    binary: Option<String>,
    /// Fail unless this tag, such as v1.2.3, matches the workspace's version.
    #[arg(long)]
    tag: Option<String>,
}

pub(crate) fn steps(arguments: &Arguments) -> Vec<Step> {
    let mut options: Vec<&str> = Vec::new();
    for (name, value) in [("--binary", &arguments.binary), ("--tag", &arguments.tag)] {
        if let Some(value) = value {
            options.extend([name, value.as_str()]);
        }
    }

    vec![Step {
        program: Some(Program::Script("crates/tools/xtask/packaging/release")),
        ..plan::step("release", &options, "fix the error printed above")
    }]
}
