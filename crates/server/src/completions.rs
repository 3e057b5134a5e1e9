//! `rollcall completions`: prints a shell completion script.

use crate::cli::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use rollcall_terminal::{failure::Failure, output};

pub(crate) fn print(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "rollcall", &mut script);
    output::print(String::from_utf8_lossy(&script))
}
