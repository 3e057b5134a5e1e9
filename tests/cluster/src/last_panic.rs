//! Remembers the end of each thread's last panic message. The test runner prints it only after all tests, far from the
//! node logs.

use std::cell::Cell;
use std::sync::Once;

const LINES_MAX: usize = 20;

thread_local! {
    static LAST: Cell<String> = const { Cell::new(String::new()) };
}

pub(crate) fn install_hook() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let message = info.to_string();
            let lines: Vec<&str> = message.lines().collect();
            // This fails only while the thread exits.
            let _ = LAST.try_with(|last| last.set(lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")));
            previous(info);
        }));
    });
}

/// The name of the current test and the end of its panic message.
pub(crate) fn take_report() -> String {
    let thread = std::thread::current();
    format!("----- the end of the panic message of {} -----\n{}\n", thread.name().unwrap_or("a thread"), LAST.take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_the_end_of_a_long_message() {
        install_hook();
        assert!(std::panic::catch_unwind(|| panic!("{}the cause", "operation\n".repeat(100))).is_err());
        let report = take_report();
        assert!(report.ends_with("the cause\n"), "{report}");
        assert_eq!(report.lines().count(), LINES_MAX + 1);
    }
}
