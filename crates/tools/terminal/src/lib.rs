//! Code that all subcommands share: terminal-safe output, the top-level error type, credential options and the open
//! file limit.

#![forbid(unsafe_code)]

pub mod account;
pub mod failure;
pub mod open_files;
pub mod output;
