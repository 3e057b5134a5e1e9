//! Encodes a payload into a writer and decodes it from a reader, so that it is never in memory as a whole.

use super::{
    PayloadError,
    copying::{Copying, Source},
    split_version,
};
use postcard::{SerializerError, UnexpectedEnd, de_flavors, ser_flavors};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    cell::RefCell,
    convert::Infallible,
    fmt::Display,
    io::{self, BufReader, BufWriter, Read, Write},
};

const BUFFER_BYTES: usize = 64 * 1024;

pub(crate) fn malformed(error: impl Display) -> PayloadError {
    PayloadError::Malformed(error.to_string())
}

/// Writes the version byte and a value.
pub(crate) fn write_as<T: Serialize>(output: &mut dyn Write, version: u8, value: &T) -> Result<(), PayloadError> {
    output.write_all(&[version]).map_err(malformed)?;
    write_tail(output, Some(value))
}

/// Appends a value, if there is one.
pub(crate) fn write_tail<T: Serialize>(output: &mut dyn Write, tail: Option<&T>) -> Result<(), PayloadError> {
    let Some(tail) = tail else { return Ok(()) };

    match postcard::serialize_with_flavor(tail, Output(BufWriter::with_capacity(BUFFER_BYTES, output))) {
        Err(SerializerError::PushError(failure) | SerializerError::FinalizeError(failure)) => Err(malformed(failure)),
        result => result.map_err(malformed),
    }
}

/// Returns the bytes that `write` produces.
pub(crate) fn to_vec(write: impl FnOnce(&mut dyn Write) -> Result<(), PayloadError>) -> Result<Vec<u8>, PayloadError> {
    let mut bytes: Vec<u8> = Vec::new();
    write(&mut bytes)?;
    Ok(bytes)
}

/// Reads the consecutive values of one payload.
pub struct Decoder<'r> {
    input: BufReader<Box<dyn Read + 'r>>,
    remaining: usize,
    /// Holds the current string or byte string.
    scratch: Vec<u8>,
    /// postcard's errors do not show the cause of a failed read.
    failure: Option<io::Error>,
}

impl<'r> Decoder<'r> {
    /// `size` is the number of bytes that `input` returns.
    pub(crate) fn new(input: impl Read + 'r, size: u64) -> Self {
        let remaining = usize::try_from(size).unwrap_or(usize::MAX);
        let input: Box<dyn Read + 'r> = Box::new(input);
        let input = BufReader::with_capacity(remaining.min(BUFFER_BYTES), input);
        Decoder { input, remaining, scratch: Vec::new(), failure: None }
    }

    pub(crate) fn from_slice(bytes: &'r [u8]) -> Self {
        Decoder::new(bytes, bytes.len() as u64)
    }

    pub(crate) fn remaining(&self) -> usize {
        self.remaining
    }

    /// Reads the version byte. Fails like [`split_version`].
    pub(crate) fn version(&mut self, known: u8) -> Result<u8, PayloadError> {
        let found = self.tail::<u8>()?.ok_or(PayloadError::Empty)?;
        split_version(&[found], known).map(|(version, _)| version)
    }

    pub(crate) fn value<T: DeserializeOwned>(&mut self) -> Result<T, PayloadError> {
        let decoded = {
            let decoder = RefCell::new(&mut *self);
            let mut deserializer = postcard::Deserializer::from_flavor(Input(&decoder));
            T::deserialize(Copying(&mut deserializer, Input(&decoder)))
        };

        match self.failure.take() {
            Some(failure) => Err(malformed(failure)),
            None => decoded.map_err(malformed),
        }
    }

    /// Reads a value that a later release added, unless the payload ends here.
    pub(crate) fn tail<T: DeserializeOwned>(&mut self) -> Result<Option<T>, PayloadError> {
        if self.remaining == 0 { Ok(None) } else { self.value().map(Some) }
    }

    /// Reads the input to its end, at which a file verifies its checksum, and returns the bytes that were left.
    pub(crate) fn rest(&mut self) -> Result<Vec<u8>, PayloadError> {
        let mut bytes = Vec::new();
        self.input.read_to_end(&mut bytes).map_err(malformed)?;
        self.remaining = 0;
        Ok(bytes)
    }

    /// Checks a length before anything is allocated for it.
    fn advance(&mut self, count: usize) -> Result<(), UnexpectedEnd> {
        self.remaining = self.remaining.checked_sub(count).ok_or(UnexpectedEnd)?;
        Ok(())
    }

    fn fail(&mut self, failure: io::Error) -> UnexpectedEnd {
        self.failure = Some(failure);
        UnexpectedEnd
    }
}

/// Feeds single bytes to postcard, and strings to [`Copying`].
#[derive(Clone, Copy)]
struct Input<'a, 'd, 'r>(&'a RefCell<&'d mut Decoder<'r>>);

impl<'de> de_flavors::Flavor<'de> for Input<'_, '_, '_> {
    type Remainder = ();
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    #[inline]
    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        let mut decoder = self.0.borrow_mut();
        decoder.advance(1)?;

        let mut byte = [0];
        match decoder.input.read_exact(&mut byte) {
            Ok(()) => Ok(byte[0]),
            Err(failure) => Err(decoder.fail(failure)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.borrow().remaining)
    }

    /// Never called, because `Copying` requests no borrowed data.
    fn try_take_n(&mut self, _count: usize) -> Result<&'de [u8], UnexpectedEnd> {
        Err(UnexpectedEnd)
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

impl Source for Input<'_, '_, '_> {
    fn read<R>(self, count: usize, visit: impl FnOnce(&[u8]) -> R) -> Result<R, UnexpectedEnd> {
        let decoder = &mut **self.0.borrow_mut();
        decoder.advance(count)?;

        decoder.scratch.resize(count, 0);
        match decoder.input.read_exact(&mut decoder.scratch) {
            Ok(()) => Ok(visit(&decoder.scratch)),
            Err(failure) => Err(decoder.fail(failure)),
        }
    }
}

/// Lets postcard encode into a writer.
struct Output<W>(W);

impl<W: Write> ser_flavors::Flavor for Output<W> {
    type Output = ();
    type PushError = io::Error;
    type FinalizeError = io::Error;

    #[inline]
    fn try_push(&mut self, byte: u8) -> io::Result<()> {
        self.0.write_all(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    fn finalize(mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::encode_with_tail_as;
    use rollcall_types::ClientId;
    use serde::Deserialize;
    use std::collections::BTreeMap;

    /// A client id requests a borrowed string, here inside each kind of container.
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Nested {
        Unit,
        Newtype(Option<ClientId>),
        Tuple(ClientId, f64, f32, char),
        Struct { map: BTreeMap<ClientId, ClientId>, text: String },
    }

    fn values() -> Vec<Nested> {
        let id = || ClientId::new("device").unwrap();
        let large = Nested::Struct { map: BTreeMap::from([(id(), id())]), text: "x".repeat(3 * BUFFER_BYTES) };
        vec![
            Nested::Unit,
            Nested::Newtype(None),
            Nested::Newtype(Some(id())),
            Nested::Tuple(id(), 0.5, -1.25, 'ü'),
            large,
        ]
    }

    #[test]
    fn a_streamed_payload_has_the_usual_bytes_and_decodes_to_the_same_values() {
        let mut bytes: Vec<u8> = Vec::new();
        write_as(&mut bytes, 2, &values()).unwrap();
        write_tail(&mut bytes, Some(&7u32)).unwrap();
        assert_eq!(bytes, encode_with_tail_as(2, &values(), Some(&7u32)).unwrap());

        let mut decoder = Decoder::from_slice(&bytes);
        assert_eq!(decoder.version(2), Ok(2));
        assert_eq!(decoder.value::<Vec<Nested>>(), Ok(values()));
        assert_eq!(decoder.tail::<u32>(), Ok(Some(7)));
        assert_eq!(decoder.tail::<u32>(), Ok(None));
    }

    #[test]
    fn a_newer_version_an_excessive_length_and_a_failed_read_are_errors() {
        assert_eq!(Decoder::from_slice(&[]).version(2), Err(PayloadError::Empty));
        assert_eq!(Decoder::from_slice(&[3]).version(2), Err(PayloadError::UnsupportedVersion { found: 3, known: 2 }));

        let length = postcard::to_vec(&(u64::MAX >> 1)).unwrap();
        assert!(Decoder::from_slice(&length).value::<String>().is_err());

        let error = Decoder::new(io::empty(), 5).value::<u8>().unwrap_err().to_string();
        assert!(error.contains("failed to fill whole buffer"), "{error}");
    }
}
