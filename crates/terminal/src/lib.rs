//! What all subcommands share: terminal-safe output, the error that ends the program, credentials flags and the open file limit.

#![forbid(unsafe_code)]

pub mod account;
pub mod failure;
pub mod open_files;
pub mod output;
