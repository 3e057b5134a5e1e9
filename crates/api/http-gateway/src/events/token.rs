//! Resume tokens for presence event streams. A token is an opaque string with one position per partition, and is valid
//! only for the event history (the partition logs of one cluster) that it refers to.
//!
//! A token grants no access: each request is authorized separately. Its checksum distinguishes a truncated token from a
//! token of another history, which can never be resumed.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rollcall_contracts::FeedMetadata;
use rollcall_types::{FeedPosition, LogIndex};
use sha2::{Digest, Sha256};

/// The version of the token format.
const VERSION: u8 = 1;
const HISTORY_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;

/// The reason why a resume token was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BadToken {
    /// The string is not a token, or is corrupt.
    Malformed,
    /// The token belongs to another event history, for example that of another cluster.
    OtherHistory,
}

/// Encodes and decodes the resume tokens for one cluster's presence event streams.
#[derive(Clone, Debug)]
pub(crate) struct TokenCodec {
    history: [u8; HISTORY_BYTES],
    partitions: usize,
}

impl TokenCodec {
    pub(crate) fn new(known: &FeedMetadata) -> TokenCodec {
        let digest = Sha256::new()
            .chain_update(known.partitions.to_le_bytes())
            .chain_update(known.history.as_bytes())
            .finalize();
        TokenCodec { history: std::array::from_fn(|place| digest[place]), partitions: usize::from(known.partitions) }
    }

    /// Encodes one position per partition, in partition order.
    pub(crate) fn encode(&self, positions: &[FeedPosition]) -> String {
        let mut bytes = Vec::with_capacity(1 + HISTORY_BYTES + 8 * positions.len() + CHECKSUM_BYTES);
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.history);

        for position in positions {
            write_varint(&mut bytes, position.index.0);
            // Most positions are at the end of a log entry, which is marked by the ordinal `u32::MAX`. Adding 1 wraps
            // that to 0, which has the shortest encoding.
            write_varint(&mut bytes, u64::from(position.ordinal.wrapping_add(1)));
        }

        let check = checksum(&bytes);
        bytes.extend_from_slice(&check);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub(crate) fn decode(&self, text: &str) -> Result<Vec<FeedPosition>, BadToken> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| BadToken::Malformed)?;
        let (said, found) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(BadToken::Malformed)?;
        if *found != checksum(said) {
            return Err(BadToken::Malformed);
        }

        let (&[version], rest) = said.split_first_chunk::<1>().ok_or(BadToken::Malformed)?;
        let (history, mut rest) = rest.split_first_chunk::<HISTORY_BYTES>().ok_or(BadToken::Malformed)?;
        if version != VERSION {
            return Err(BadToken::Malformed);
        }

        if *history != self.history {
            return Err(BadToken::OtherHistory);
        }

        let mut positions = Vec::with_capacity(self.partitions);
        for _ in 0..self.partitions {
            let index = read_varint(&mut rest).ok_or(BadToken::Malformed)?;
            let ordinal = read_varint(&mut rest).and_then(|n| u32::try_from(n).ok()).ok_or(BadToken::Malformed)?;
            positions.push(FeedPosition { index: LogIndex(index), ordinal: ordinal.wrapping_sub(1) });
        }

        if rest.is_empty() { Ok(positions) } else { Err(BadToken::Malformed) }
    }
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest = Sha256::digest(bytes);
    std::array::from_fn(|place| digest[place])
}

/// Appends a LEB128 varint: seven bits per byte, lowest first, with the high bit set if more bytes follow.
fn write_varint(bytes: &mut Vec<u8>, mut number: u64) {
    loop {
        let [low, ..] = (number & 0x7f).to_le_bytes();
        number >>= 7;
        if number == 0 {
            bytes.push(low);
            return;
        }

        bytes.push(low | 0x80);
    }
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    for place in 0..10 {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;

        let part = u64::from(byte & 0x7f);
        if place == 9 && part > 1 {
            return None;
        }

        number |= part << (7 * place);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }

    None
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use proptest::{collection::vec, prelude::any, proptest};

    fn tokens(history: &str, partitions: u16) -> TokenCodec {
        TokenCodec::new(&FeedMetadata { history: history.into(), partitions })
    }

    fn at((index, ordinal): (u64, u32)) -> FeedPosition {
        FeedPosition { index: LogIndex(index), ordinal }
    }

    proptest! {
        #[test]
        fn a_token_round_trips(places in vec(any::<(u64, u32)>(), 1..70)) {
            let positions: Vec<_> = places.into_iter().map(at).collect();
            let tokens = tokens("h", u16::try_from(positions.len()).unwrap());
            assert_eq!(tokens.decode(&tokens.encode(&positions)), Ok(positions));
        }

        #[test]
        fn arbitrary_text_and_modified_tokens_are_rejected(text in ".{0,60}", noise in vec(any::<u8>(), 0..60), at_bit in 0_usize..800) {
            let tokens = tokens("h", 3);
            assert!(tokens.decode(&text).is_err());
            assert!(tokens.decode(&URL_SAFE_NO_PAD.encode(&noise)).is_err());

            let good = tokens.encode(&[at((7, 0)), at((70_000, 3)), FeedPosition::end_of_entry(LogIndex(9))]);
            let mut bytes = URL_SAFE_NO_PAD.decode(&good).unwrap();
            let place = at_bit / 8 % bytes.len();
            bytes[place] ^= 1 << (at_bit % 8);
            assert_eq!(tokens.decode(&URL_SAFE_NO_PAD.encode(&bytes)), Err(BadToken::Malformed));
            assert_eq!(tokens.decode(&good[..at_bit % good.len()]), Err(BadToken::Malformed));
        }
    }

    #[test]
    fn a_token_of_another_history_or_of_other_partitions_is_distinguished_from_a_damaged_one() {
        let token = tokens("one", 2).encode(&[at((1, 0)), at((2, 0))]);
        assert_eq!(tokens("two", 2).decode(&token), Err(BadToken::OtherHistory));
        assert_eq!(tokens("one", 3).decode(&token), Err(BadToken::OtherHistory));
    }

    #[test]
    fn a_token_stays_readable_and_short() {
        let positions = [FeedPosition::end_of_entry(LogIndex(1_000_000)), at((300, 2))];
        let tokens = tokens("0123456789abcdef", 2);
        let text = "AZXzJpyG6dGNwIQ9AKwCA-RTD5g";
        assert_eq!(tokens.encode(&positions), text);
        assert_eq!(tokens.decode(text), Ok(positions.to_vec()));
    }
}
