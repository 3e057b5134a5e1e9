//! The limit on the work of one evaluation.

/// The number of bytes that one evaluation may read, compare or copy. Only text is counted: all other work is limited
/// by the length of the expression.
pub const WORK_BYTES_MAX: usize = 6 * 1_024 * 1_024;

pub struct Budget {
    remaining: usize,
}

/// Aborts the whole evaluation. It is not NULL, which `IS NULL` or `COALESCE` could turn into TRUE.
pub struct OverBudget;

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Budget { remaining: bytes }
    }

    pub fn remaining(&self) -> usize {
        self.remaining
    }

    pub fn spend(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.remaining = self.remaining.checked_sub(bytes).ok_or(OverBudget)?;
        Ok(())
    }
}
