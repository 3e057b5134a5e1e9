//! Distinguishes the errors of one row, which becomes a dead letter, from outages, which are retried.
//!
//! A code decides only where its meaning is certain. Any other error is the row's if the table accepts other rows.

use rollcall_postgres::{Error, ServerError};
use rollcall_resources::integration::RecordOutcome;

pub(super) const LOCK_NOT_AVAILABLE: &str = "55P03";
pub(super) const INSUFFICIENT_PRIVILEGE: &str = "42501";
/// SQLSTATE prefixes: connection, exhausted sequence, transaction state, deadlock, resources, locks, shutdown, I/O.
const OUTAGES: [&str; 8] = ["08", "2200H", "25", "40", "53", "55", "57", "58"];
/// Unmatched `CASE`, cardinality, data, constraints, triggers, other languages, check options, size limits, PL/pgSQL.
const ROW_ERRORS: [&str; 9] = ["20", "21", "22", "23", "27", "38", "44", "54", "P0"];
/// Their codes also have other causes: `RAISE` in a trigger, row-level security, and PostGIS's invalid geometries.
const ROW_ROUTINES: [&str; 4] = ["exec_stmt_raise", "ExecWithCheckOptions", "pg_error", "pg_parser_errhint"];
/// The protection against transaction id wraparound, and a full table. Both have the code of a size limit.
const OUTAGE_ROUTINES: [&str; 3] = ["GetNewTransactionId", "GetNewMultiXactId", "mdextend"];
/// Transaction state, resources, timeouts and shutdown. Trying each row would only add to the server's load.
const SERVER_ERRORS: [&str; 3] = ["25", "53", "57"];
/// A missing privilege, table or schema. An administrator can add it, even if only a trigger of some rows needs it.
const SETUP_ERRORS: [&str; 3] = [INSUFFICIENT_PRIVILEGE, "42P01", "3F"];
/// Faults in the SQL of a trigger. One accepted row proves little, because it may have taken another branch.
const SQL_ERRORS: [&str; 1] = ["42"];
/// A conflict with another transaction. The same row may succeed later, whatever other rows do now.
const RETRY_REQUESTS: [&str; 2] = ["40", LOCK_NOT_AVAILABLE];

fn has_code(error: &ServerError, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| error.code.starts_with(prefix))
}

fn is_temporary(error: &ServerError) -> bool {
    has_code(error, &OUTAGES) || OUTAGE_ROUTINES.contains(&&*error.routine)
}

pub(super) fn is_due_to_row(error: &ServerError) -> bool {
    // Some types report invalid input as a syntax error or an internal error.
    let is_invalid_input = error.parameter.is_some() && error.code != INSUFFICIENT_PRIVILEGE;
    !is_temporary(error)
        && (has_code(error, &ROW_ERRORS) || ROW_ROUTINES.contains(&&*error.routine) || is_invalid_input)
}

/// Returns true if other rows may succeed.
pub(super) fn may_be_due_to_row(error: &ServerError) -> bool {
    !error.is_fatal && (!has_code(error, &SERVER_ERRORS) || ROW_ROUTINES.contains(&&*error.routine))
}

/// Returns true if the error is the row's own as soon as another row succeeds.
pub(super) fn depends_on_others(error: &ServerError) -> bool {
    if is_due_to_row(error) {
        return false;
    }

    // The author of a trigger may choose any code, so the code does not prove an outage.
    if ROW_ROUTINES.contains(&&*error.routine) {
        return !has_code(error, &RETRY_REQUESTS);
    }

    !(is_temporary(error) || has_code(error, &SETUP_ERRORS) || has_code(error, &SQL_ERRORS))
}

/// Returns the outcome of a row that has failed by itself.
pub(super) fn outcome_of(error: &ServerError, reason: String, others_succeed: bool) -> RecordOutcome {
    if is_due_to_lock(error) {
        RecordOutcome::Unavailable("another session has locked the row".to_owned())
    } else if is_due_to_row(error) || (others_succeed && depends_on_others(error)) {
        RecordOutcome::Rejected(reason)
    } else if (is_temporary(error) || has_code(error, &SETUP_ERRORS)) && !ROW_ROUTINES.contains(&&*error.routine) {
        RecordOutcome::Unavailable(reason)
    } else {
        RecordOutcome::Refused(reason)
    }
}

pub(super) fn is_due_to_lock(error: &ServerError) -> bool {
    error.code == LOCK_NOT_AVAILABLE
}

/// The cause of an outage, for operators.
#[derive(Debug)]
pub(super) struct Failure(pub(super) String);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let Error::Server(error) = error else { return Failure(error.to_string()) };
        let advice = match error.code.as_str() {
            INSUFFICIENT_PRIVILEGE => {
                "; the user needs INSERT, for an upsert also SELECT and UPDATE, and USAGE on schema and sequences"
            }
            "42P10" => "; upsert_key must list the columns of a primary key or unique index",
            LOCK_NOT_AVAILABLE => "; another session has locked the table or a row",
            _ => "",
        };

        Failure(format!("{error}{advice}"))
    }
}

impl From<&str> for Failure {
    fn from(problem: &str) -> Self {
        Failure(problem.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_that_every_row_would_get_is_an_outage() {
        for (code, routine, expected) in [
            ("22003", "", true),
            ("2200H", "", false),
            ("54000", "_bt_check_third_page", true),
            ("54000", "GetNewTransactionId", false),
            ("42501", "ExecWithCheckOptions", true),
            ("42501", "aclcheck_error", false),
            ("AB123", "exec_stmt_raise", true),
            ("40001", "exec_stmt_raise", false),
            ("20000", "exec_stmt_case", true),
            ("XX000", "pg_error", true),
            ("XX000", "relation_open", false),
            ("53100", "", false),
        ] {
            let error = ServerError { code: code.into(), routine: routine.into(), ..ServerError::default() };
            assert_eq!(is_due_to_row(&error), expected, "{code} {routine}");
        }
    }

    #[test]
    fn other_rows_decide_about_an_outage_code_that_a_trigger_raises() {
        let is_rejected = |code: &str, routine: &str, others_succeed| {
            let error = ServerError { code: code.into(), routine: routine.into(), ..ServerError::default() };
            matches!(outcome_of(&error, String::new(), others_succeed), RecordOutcome::Rejected(_))
        };

        for code in ["55000", "53400", "57014"] {
            assert!(is_rejected(code, "exec_stmt_raise", true), "{code}");
            assert!(!is_rejected(code, "exec_stmt_raise", false), "{code}");
            assert!(!is_rejected(code, "", true), "{code}");
        }
        assert!(!is_rejected("40001", "exec_stmt_raise", true));
    }
}
