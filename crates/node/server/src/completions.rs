//! Generates shell completion scripts and man pages from the definition of the command line.

use crate::cli::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use rollcall_terminal::{failure::Failure, output};
use std::{fs, path::Path};

pub(crate) fn print(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "rollcall", &mut script);
    output::print(String::from_utf8_lossy(&script))
}

/// Writes `rollcall.1` and one page for each subcommand, such as `rollcall-users-set.1`.
pub(crate) fn write_man_pages(directory: &Path) -> Result<(), Failure> {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory))
        .map_err(|error| Failure::io(format_args!("cannot write man pages to {}", directory.display()), &error))
}
