//! Functions on bytes: encodings, hashes, compression and bit fields.

use super::{Call, Function, define, find};
use crate::error::{Evaluated, invalid};
use crate::value::Value;
use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use flate2::{Compression, bufread};
use sha2::Digest;
use std::io::Read;

/// The cost of setting up a compressor, and of compressing one byte.
const COMPRESSOR_COST: usize = 32 * 1_024;
const COMPRESSED_BYTE_COST: usize = 4;
const GZIP_MEMBER_COST: usize = 4 * 1_024;
const HASH_COST: usize = 128;
const INTEGER_BITS_MAX: usize = 127;

pub(super) const FUNCTIONS: &[Function] = &[
    define("bytesize", 1..=1, |call| Ok(call.bytes(0)?.len().into())),
    define("bitsize", 1..=1, |call| Ok((call.bytes(0)?.len() * 8).into())),
    define("subbits", 2..=6, subbits),
    define("bin2hexstr", 1..=2, |call| prefixed_hex(call, call.value(1).as_str().unwrap_or_default())),
    define("sqlserver_bin2hexstr", 1..=1, |call| prefixed_hex(call, "0x")),
    define("hexstr2bin", 1..=2, |call| {
        let bytes = call.text(0)?.strip_prefix(call.value(1).as_str().unwrap_or_default()).and_then(from_hex);
        bytes.map(|bytes| Value::binary(&bytes)).ok_or_else(|| call.wrong(0, "hexadecimal digits"))
    }),
    define("str_utf16_le", 1..=1, |call| {
        let text = call.value(0).to_text(call.dialect())?;
        Ok(Value::binary(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()))
    }),
    define("base64_encode", 1..=3, |call| Ok(base64(call)?.encode(call.bytes(0)?).into())),
    define("encode", 2..=2, |call| Ok(base64(call)?.encode(call.bytes(0)?).into())),
    define("base64_decode", 1..=3, |call| from_base64(call)?.ok_or_else(|| call.wrong(0, "Base64"))),
    define("decode", 2..=2, |call| {
        let decoded = from_base64(call)?.unwrap_or(Value::Null);
        Ok(call.context.decoded(&decoded)?.or_else(|| decoded))
    }),
    define("hash", 2..=2, |call| {
        find(call.option(0)?, call.dialect()).map_err(invalid)?.call(call.context, call.prepared, &call.arguments[1..])
    }),
    define("md5", 1..=1, hash::<md5::Md5>),
    define("sha1", 1..=1, hash::<sha1::Sha1>),
    define("sha224", 1..=1, hash::<sha2::Sha224>),
    define("sha256", 1..=1, hash::<sha2::Sha256>),
    define("sha384", 1..=1, hash::<sha2::Sha384>),
    define("sha512", 1..=1, hash::<sha2::Sha512>),
    define("gzip", 1..=1, |call| transcode(call, bufread::GzEncoder::new(&*call.bytes(0)?, Compression::default()))),
    define("zip", 1..=1, |call| {
        transcode(call, bufread::DeflateEncoder::new(&*call.bytes(0)?, Compression::default()))
    }),
    define("zip_compress", 1..=1, |call| {
        transcode(call, bufread::ZlibEncoder::new(&*call.bytes(0)?, Compression::default()))
    }),
    define("gunzip", 1..=1, gunzip),
    define("unzip", 1..=1, |call| transcode(call, bufread::DeflateDecoder::new(&*call.bytes(0)?))),
    define("zip_uncompress", 1..=1, |call| transcode(call, bufread::ZlibDecoder::new(&*call.bytes(0)?))),
];

fn prefixed_hex(call: &Call<'_>, prefix: &str) -> Evaluated<Value> {
    Ok(format!("{prefix}{}", hex::encode_upper(call.bytes(0)?)).into())
}

/// An odd number of digits has an implied leading zero.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    if text.len().is_multiple_of(2) { hex::decode(text).ok() } else { hex::decode(format!("0{text}")).ok() }
}

fn base64(call: &Call<'_>) -> Evaluated<GeneralPurpose> {
    let mut alphabet = &alphabet::STANDARD;
    let mut config = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true);
    for index in 1..call.arguments.len() {
        match call.text(index)?.to_ascii_lowercase().as_str() {
            "base64" => {}
            "urlsafe" => alphabet = &alphabet::URL_SAFE,
            "no_padding" => config = config.with_encode_padding(false),
            _ => return Err(call.wrong(index, "'base64', 'urlsafe' or 'no_padding'")),
        }
    }

    Ok(GeneralPurpose::new(alphabet, config))
}

fn from_base64(call: &Call<'_>) -> Evaluated<Option<Value>> {
    let text: String = call.text(0)?.split_ascii_whitespace().collect();
    Ok(base64(call)?.decode(text).ok().map(|bytes| Value::binary(&bytes)))
}

fn hash<D: Digest>(call: &Call<'_>) -> Evaluated<Value> {
    call.context.work.spend(HASH_COST)?;
    Ok(hex::encode(D::digest(call.bytes(0)?)).into())
}

/// Joins all members. Each is charged, because even an empty one sets up a decompressor.
fn gunzip(call: &Call<'_>) -> Evaluated<Value> {
    let input = call.bytes(0)?;
    call.context.work.spend(COMPRESSOR_COST + input.len() * COMPRESSED_BYTE_COST)?;

    let mut rest: &[u8] = &input;
    let mut bytes = read_all(call, bufread::GzDecoder::new(&mut rest))?;

    // Like `gzip -d`, this ignores padding with null bytes.
    while rest.iter().any(|byte| *byte != 0) {
        call.context.work.spend(GZIP_MEMBER_COST)?;
        bytes.extend(read_all(call, bufread::GzDecoder::new(&mut rest))?);
    }

    Ok(Value::binary(&bytes))
}

fn transcode(call: &Call<'_>, reader: impl Read) -> Evaluated<Value> {
    call.context.work.spend(COMPRESSOR_COST + call.bytes(0)?.len() * COMPRESSED_BYTE_COST)?;
    Ok(Value::binary(&read_all(call, reader)?))
}

/// Stops at the work limit, because a small input can expand a thousandfold.
fn read_all(call: &Call<'_>, reader: impl Read) -> Evaluated<Vec<u8>> {
    let work = &call.context.work;
    let mut bytes = Vec::new();
    let result = reader.take(work.remaining() as u64 + 1).read_to_end(&mut bytes);
    work.spend(bytes.len())?;
    result.map(|_| bytes).map_err(|_| call.wrong(0, "compressed data"))
}

fn subbits(call: &Call<'_>) -> Evaluated<Value> {
    let bytes = call.bytes(0)?;
    let (start, wanted) = if call.has(2) { (call.position(1)?, call.count(2)?) } else { (0, call.count(1)?) };
    let kind = call.option(3)?;
    let is_signed = call.option(4)? == "signed";
    let is_little = call.option(5)? == "little";

    if start >= bytes.len() * 8 {
        return Ok(Value::Undefined);
    }

    let length = wanted.min(bytes.len() * 8 - start);
    call.context.work.spend(length)?;

    // Each byte of the field with its number of bits, which only in the last can be below 8.
    let groups = (start..start + length).step_by(8).map(|first| {
        let bits = first..(first + 8).min(start + length);
        (bits.len(), bits.fold(0_u8, |byte, bit| byte << 1 | bytes[bit / 8] >> (7 - bit % 8) & 1))
    });

    match kind {
        "bits" if length % 8 == 0 => return Ok(Value::binary(&groups.map(|(_, byte)| byte).collect::<Vec<_>>())),
        "bits" => return Err(invalid("'bits' is supported only for whole bytes")),
        _ if length > INTEGER_BITS_MAX => return Err(invalid(format!("a number has at most {INTEGER_BITS_MAX} bits"))),
        _ => {}
    }

    let append = |field: i128, (bits, byte): (usize, u8)| field << bits | i128::from(byte);
    let field = if is_little { groups.rev().fold(0, append) } else { groups.fold(0, append) };
    match (kind, length) {
        ("float", 16) => Value::float(half_float(field as u16)),
        ("float", 32) => Value::float(f32::from_bits(field as u32).into()),
        ("float", 64) => Value::float(f64::from_bits(field as u64)),
        ("float", _) => Err(invalid("a float has 16, 32 or 64 bits")),
        (_, 1..) if is_signed => Ok((field << (128 - length) >> (128 - length)).into()),
        _ => Ok(field.into()),
    }
}

/// Decodes IEEE 754 binary16.
fn half_float(bits: u16) -> f64 {
    let fraction = f64::from(bits & 0x3ff);
    let magnitude = match i32::from(bits >> 10 & 0x1f) {
        0 => fraction * 2_f64.powi(-24),
        0x1f => f64::NAN,
        exponent => (fraction + 1_024.0) * 2_f64.powi(exponent - 25),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}
