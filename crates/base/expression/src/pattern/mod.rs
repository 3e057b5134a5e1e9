//! Wildcard patterns for client ids, user names and topics.

pub(crate) mod text;
pub(crate) mod topic;

pub const PATTERN_BYTES_MAX: usize = 1_024;

/// A syntax error in a pattern. `pattern` omits the trailing `/#` or `/*` of a topic pattern. Positions are in
/// characters and start at 1.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PatternError {
    #[error("a pattern must be 1 to {PATTERN_BYTES_MAX} bytes long")]
    Length,
    #[error(
        "at position {position}: unknown variable or invalid substring bounds; the variables are ${{clientid}}, \
         ${{username}} and ${{Certificate.Subject.…}}"
    )]
    UnknownVariable { pattern: String, position: u32 },
    #[error("at position {position}: + must be a whole level and # the whole last level")]
    MisplacedWildcard { pattern: String, position: u32 },
}
