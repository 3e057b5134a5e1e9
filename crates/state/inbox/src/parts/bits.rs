//! A bit vector with a variable-length integer encoding.
//!
//! A number is encoded relative to its expected bit [`Width`]. The encoding starts with one 0 for each bit by which the
//! number exceeds that width, followed by a 1 and then the number's bits. If the number exceeds the width, its highest
//! bit is always 1 and is omitted.

/// A bit vector that stores the least significant bit first. All bits past the end are 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bits {
    words: Box<[u64]>,
    len: usize,
}

/// The expected bit width of the next number in a series; below 64. The writer and the reader update it identically.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Width(u8);

impl Width {
    fn adapt(&mut self, width: u32) {
        self.0 = self.0.midpoint(width as u8);
    }
}

fn low_bits(count: u32, bits: u64) -> u64 {
    bits & !u64::MAX.unbounded_shl(count)
}

impl Bits {
    /// Appends the lowest `count` bits of `bits`. All higher bits must be 0.
    pub(crate) fn push(&mut self, count: u32, bits: u64) {
        let word = self.len / 64;
        let offset = (self.len % 64) as u32;
        self.len += count as usize;

        if self.len > self.words.len() * 64 {
            self.grow();
        }

        self.words[word] |= bits << offset;
        if offset + count > 64 {
            self.words[word + 1] = bits >> (64 - offset);
        }
    }

    pub(crate) fn push_number(&mut self, expected: &mut Width, number: u64) {
        let width = u64::BITS - number.leading_zeros();
        self.len += width.saturating_sub(expected.0.into()) as usize;
        let written = width.saturating_sub(1).max(expected.0.into());
        self.push(written + 1, low_bits(written, number) << 1 | 1);
        expected.adapt(width);
    }

    /// Appends the signed difference between `number` and its predicted value, `guess`. A small difference takes few
    /// bits.
    pub(crate) fn push_delta(&mut self, expected: &mut Width, guess: u64, number: u64) {
        self.push_number(expected, zigzag(guess, number));
    }

    /// Grows the buffer by a small amount, because doubling would waste a quarter of the memory. The word count is kept
    /// odd, so that the words and the allocator's header fill an allocation exactly.
    #[cold]
    fn grow(&mut self) {
        let count = (self.len.div_ceil(64) + self.words.len() / 16).max(3) | 1;
        let mut words = std::mem::take(&mut self.words).into_vec();
        words.reserve_exact(count - words.len());
        words.resize(count, 0);
        self.words = words.into();
    }

    pub(crate) fn reader(&self, at: usize) -> Reader<'_> {
        Reader { words: &self.words, at }
    }
}

/// Reads values in the order in which they were pushed.
pub(crate) struct Reader<'a> {
    words: &'a [u64],
    at: usize,
}

impl Reader<'_> {
    pub(crate) fn position(&self) -> usize {
        self.at
    }

    pub(crate) fn read_bits(&mut self, count: u32) -> u64 {
        let bits = low_bits(count, self.peek());
        self.at += count as usize;
        bits
    }

    pub(crate) fn read_number(&mut self, expected: &mut Width) -> u64 {
        let wider = self.peek().trailing_zeros();
        self.at += wider as usize + 1;
        let written = u32::from(expected.0) + wider.saturating_sub(1);
        let number = self.read_bits(written) | u64::from(wider > 0) << written;
        expected.adapt(u64::BITS - number.leading_zeros());
        number
    }

    pub(crate) fn read_delta(&mut self, expected: &mut Width, guess: u64) -> u64 {
        unzigzag(guess, self.read_number(expected))
    }

    fn peek(&self) -> u64 {
        let word = |at: usize| u128::from(self.words.get(at).copied().unwrap_or(0));
        ((word(self.at / 64 + 1) << 64 | word(self.at / 64)) >> (self.at % 64)) as u64
    }
}

/// Returns the difference with its sign in the lowest bit.
pub(super) fn zigzag(from: u64, to: u64) -> u64 {
    let difference = to.wrapping_sub(from).cast_signed();
    ((difference << 1) ^ (difference >> 63)).cast_unsigned()
}

pub(super) fn unzigzag(from: u64, zigzag: u64) -> u64 {
    from.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn integers_of_any_width_round_trip(
            numbers in prop::collection::vec((any::<u64>(), prop_oneof![Just(0), Just(64), 0..=64_u32]), 0..200),
        ) {
            let numbers: Vec<_> = numbers.into_iter().map(|(bits, count)| low_bits(count, bits)).collect();
            let mut bits = Bits::default();
            let mut width = Width::default();
            numbers.iter().for_each(|number| bits.push_number(&mut width, *number));

            let mut reader = bits.reader(0);
            let mut width = Width::default();
            for number in numbers {
                prop_assert_eq!(reader.read_number(&mut width), number);
            }
        }
    }
}
