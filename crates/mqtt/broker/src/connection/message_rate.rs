//! A token bucket for one client's publish rate. The burst size equals one second's worth of messages.

use rollcall_types::BootTime;

/// Tokens are counted in thousandths of a message, so that each millisecond refills a whole number of them.
const TOKENS_PER_MESSAGE: u64 = 1000;

/// The token bucket of one connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct MessageRate {
    /// Tokens consumed and not yet refilled.
    used: u64,
    refilled_at: BootTime,
}

impl MessageRate {
    /// Consumes the tokens for one message, or returns the milliseconds to wait (at least 1). A `per_second` of 0 means
    /// no limit.
    pub(crate) fn try_acquire(&mut self, per_second: u32, now: BootTime) -> Result<(), u64> {
        if per_second == 0 {
            return Ok(());
        }

        // Each millisecond refills `per_second` tokens.
        let rate = u64::from(per_second);
        self.used = self.used.saturating_sub(now.since(self.refilled_at).saturating_mul(rate));
        self.refilled_at = self.refilled_at.max(now);

        let missing = (self.used + TOKENS_PER_MESSAGE).saturating_sub(rate * TOKENS_PER_MESSAGE);
        if missing > 0 {
            return Err(missing.div_ceil(rate));
        }

        self.used += TOKENS_PER_MESSAGE;
        Ok(())
    }

    /// Puts the tokens for one message back into the bucket, because the message was not published.
    pub(crate) fn refund(&mut self) {
        self.used = self.used.saturating_sub(TOKENS_PER_MESSAGE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(rate: &mut MessageRate, per_second: u32, now: u64) -> usize {
        (0..100).filter(|_| rate.try_acquire(per_second, BootTime(now)).is_ok()).count()
    }

    #[test]
    fn messages_pass_as_tokens_refill() {
        let mut rate = MessageRate::default();
        assert_eq!(taken(&mut rate, 10, 5_000), 10, "a second's worth at once");
        assert_eq!(taken(&mut rate, 10, 5_099), 0);
        assert_eq!(taken(&mut rate, 10, 5_100), 1);
        assert_eq!(taken(&mut rate, 10, 5_600), 5);
        assert_eq!(taken(&mut rate, 10, 60_000), 10, "no more is saved up");
        assert_eq!(rate.try_acquire(10, BootTime(60_000)), Err(100));
        assert_eq!(rate.try_acquire(10, BootTime(60_099)), Err(1));

        rate.refund();
        assert_eq!(taken(&mut rate, 10, 60_099), 1);
        assert_eq!(taken(&mut rate, 0, 60_000), 100, "0 = off");
    }

    #[test]
    fn a_rate_of_one_admits_one_message_per_second() {
        let mut rate = MessageRate::default();
        let all: usize = (0..10_000).map(|ms| usize::from(rate.try_acquire(1, BootTime(1_000 + ms)).is_ok())).sum();
        assert_eq!(all, 10);
    }
}
