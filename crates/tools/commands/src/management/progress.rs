//! The progress bar of commands that send many items.

use indicatif::{ProgressBar, ProgressStyle};

/// Returns a bar that is hidden unless standard error is a terminal, and is cleared when it is dropped.
pub(super) fn progress_bar(items: &'static str, total: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len}, {eta} left");
    ProgressBar::new(total as u64)
        .with_message(items)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
