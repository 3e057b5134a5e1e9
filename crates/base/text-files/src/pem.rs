//! Parses PEM (RFC 7468) leniently and re-encodes it in the canonical form that every library accepts.
//!
//! No library splits the blocks: `rustls-pki-types` and `pem` silently skip one whose BEGIN line is damaged, which could
//! drop a revocation list, and their errors name no line.

use crate::text::{TextDecodeError, decode_text};
use asn1_rs::{Any, FromDer as _};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use pem::{EncodeConfig, LineEnding};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// The suffix of all certificate labels. In OpenSSL's `TRUSTED CERTIFICATE` blocks, trust settings follow the
/// certificate.
const CERTIFICATE: &str = "CERTIFICATE";
const TRUSTED_CERTIFICATE: &str = "TRUSTED CERTIFICATE";
const REVOCATION_LIST: &str = "X509 CRL";
const PRIVATE_KEY: &str = "PRIVATE KEY";
const PUBLIC_KEY: &str = "PUBLIC KEY";

/// The file is not valid PEM or lacks the required block. Line numbers start at 1.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PemError {
    #[error(transparent)]
    NotText(#[from] TextDecodeError),
    /// The file is DER or a PKCS #12 archive.
    #[error(
        "the file is binary, not PEM; convert a DER certificate with `openssl x509 -inform der`, or a PKCS \
         #12 archive with `openssl pkcs12 -nodes`"
    )]
    Binary,
    /// A block is truncated, or its BEGIN or END line is malformed.
    #[error("line {line}: incomplete PEM block; expected matching -----BEGIN …----- and -----END …----- lines")]
    MalformedBlock { line: usize },
    #[error("line {line}: the content of the PEM block is not Base64")]
    NotBase64 { line: usize },
    #[error(
        "line {line}: the private key is encrypted, which is not supported; decrypt it with `openssl pkey -in \
         FILE -out NEW`"
    )]
    Encrypted { line: usize },
    /// The file contains no block of the required kind.
    #[error("the file contains no {wanted}{}", format_found_labels(.found))]
    MissingBlock {
        wanted: &'static str,
        /// The labels of the blocks that the file does contain.
        found: Vec<String>,
    },
}

fn format_found_labels(found: &[String]) -> String {
    if found.is_empty() { String::new() } else { format!(", only {}", found.join(", ")) }
}

/// The parsed blocks of a PEM file.
#[derive(Clone, Debug)]
pub struct Pem {
    blocks: Vec<Block>,
}

#[derive(Clone, Debug)]
struct Block {
    label: String,
    line: usize,
    is_encrypted: bool,
    der: Vec<u8>,
}

impl Pem {
    /// Parses all blocks. Allows text between blocks, which some tools write, but rejects an incomplete block.
    pub fn parse(bytes: &[u8]) -> Result<Pem, PemError> {
        // DER certificates, keys and PKCS #12 archives start with an ASN.1 SEQUENCE that has a two-byte length.
        if bytes.starts_with(&[0x30, 0x82]) {
            return Err(PemError::Binary);
        }

        let text = decode_text(bytes)?;
        let mut blocks = Vec::new();

        // Lines are counted from block to block, because a CA bundle has hundreds of blocks.
        let mut rest = &*text;
        let mut first_line = 1;
        while let Some((before, behind)) = rest.split_once(BEGIN) {
            reject_stray_delimiters(first_line, before)?;

            let line = first_line + before.matches('\n').count();
            let broken = PemError::MalformedBlock { line };
            let (label, behind) = behind.split_once(DASHES).ok_or(broken.clone())?;
            let (content, behind) = behind.split_once(&format!("{END}{label}{DASHES}")).ok_or(broken.clone())?;
            if label.contains('\n') || content.contains(DASHES) {
                return Err(broken);
            }

            blocks.push(Block::parse(label, content, line)?);
            rest = behind;
            first_line = line + content.matches('\n').count();
        }

        reject_stray_delimiters(first_line, rest)?;
        Ok(Pem { blocks })
    }

    /// Like [`Self::parse`], but takes a DER file as one revocation list.
    pub fn parse_revocation_list(bytes: &[u8]) -> Result<Pem, PemError> {
        // A SEQUENCE with a long length, which is not valid UTF-8.
        if !matches!(bytes, [0x30, 0x81..=0x84, ..]) {
            return Pem::parse(bytes);
        }
        let block = Block { label: REVOCATION_LIST.to_owned(), line: 1, is_encrypted: false, der: bytes.to_vec() };
        Ok(Pem { blocks: vec![block] })
    }

    /// Returns the revocation lists as DER, in file order. Fails if there is none.
    pub fn revocation_lists(&self) -> Result<Vec<&[u8]>, PemError> {
        let blocks = self.blocks.iter().filter(|block| block.label == REVOCATION_LIST);
        let lists: Vec<&[u8]> = blocks.map(|block| block.der.as_slice()).collect();
        if lists.is_empty() { Err(self.missing_block_error("revocation list")) } else { Ok(lists) }
    }

    /// Returns each revocation list as canonical PEM, in file order. Fails if there is none.
    pub fn revocation_lists_pem(&self) -> Result<Vec<String>, PemError> {
        Ok(self.revocation_lists()?.into_iter().map(|der| encode_pem(REVOCATION_LIST, der)).collect())
    }

    /// Returns the certificates as DER, in file order. Fails if there is none.
    pub fn certificates(&self) -> Result<Vec<Vec<u8>>, PemError> {
        let of = |block: &Block| match &*block.label {
            TRUSTED_CERTIFICATE => {
                first_der_element(&block.der).map(<[u8]>::to_vec).ok_or(PemError::NotBase64 { line: block.line })
            }
            _ => Ok(block.der.clone()),
        };

        let certificates = self.blocks.iter().filter(|block| block.label.ends_with(CERTIFICATE));
        let certificates: Vec<Vec<u8>> = certificates.map(of).collect::<Result<_, _>>()?;
        if certificates.is_empty() { Err(self.missing_block_error("certificate")) } else { Ok(certificates) }
    }

    /// Returns the certificates as canonical PEM, in file order. Fails if there is none.
    pub fn certificates_pem(&self) -> Result<String, PemError> {
        Ok(self.certificates()?.iter().map(|der| encode_pem(CERTIFICATE, der)).collect())
    }

    /// Returns the first private key as canonical PEM. Fails if there is none or if it is encrypted.
    pub fn private_key(&self) -> Result<String, PemError> {
        let mut keys = self.blocks.iter().filter(|block| block.label.ends_with(PRIVATE_KEY));
        let first = keys.next().ok_or_else(|| self.missing_block_error("private key"))?;
        match first.is_encrypted {
            true => Err(PemError::Encrypted { line: first.line }),
            false => Ok(encode_pem(&first.label, &first.der)),
        }
    }

    /// Returns the first public key as canonical PEM, or else the first certificate, which contains one. Fails if there
    /// is neither.
    pub fn public_key(&self) -> Result<String, PemError> {
        let first = |label| self.blocks.iter().find(|block| block.label.ends_with(label));
        first(PUBLIC_KEY)
            .or_else(|| first(CERTIFICATE))
            .map(|key| encode_pem(&key.label, &key.der))
            .ok_or_else(|| self.missing_block_error("public key"))
    }

    fn missing_block_error(&self, wanted: &'static str) -> PemError {
        PemError::MissingBlock { wanted, found: self.blocks.iter().map(|block| block.label.clone()).collect() }
    }
}

impl Block {
    fn parse(label: &str, content: &str, line: usize) -> Result<Block, PemError> {
        // Legacy keys start with headers such as `Proc-Type: 4,ENCRYPTED`.
        let (headers, content): (Vec<&str>, Vec<&str>) = content.lines().partition(|line| line.contains(':'));
        let is_encrypted = label.starts_with("ENCRYPTED") || headers.iter().any(|header| header.contains("ENCRYPTED"));
        let content: String = content.iter().flat_map(|line| line.split_whitespace()).collect();
        let der = STANDARD.decode(content).map_err(|_| PemError::NotBase64 { line })?;
        Ok(Block { label: label.to_owned(), line, is_encrypted, der })
    }
}

/// Rejects text between blocks that looks like a BEGIN or END line, even if an editor has altered its dashes.
fn reject_stray_delimiters(first_line: usize, between: &str) -> Result<(), PemError> {
    let is_mark = |line: &str| {
        line.trim_start().starts_with(['-', '\u{2013}', '\u{2014}']) && (line.contains("BEGIN") || line.contains("END"))
    };
    match between.split('\n').position(is_mark) {
        Some(place) => Err(PemError::MalformedBlock { line: first_line + place }),
        None => Ok(()),
    }
}

fn first_der_element(der: &[u8]) -> Option<&[u8]> {
    let (rest, _) = Any::from_der(der).ok()?;
    der.strip_suffix(rest)
}

/// Encodes one block in canonical form.
#[must_use]
pub fn encode_pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(&pem::Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two elements of DER: what a certificate is to this file.
    const FIRST: &[u8] = b"\x30\x03abc";
    const SECOND: &[u8] = b"\x30\x02de";

    #[test]
    fn an_error_at_the_end_of_a_large_bundle_names_its_line() {
        let bundle = format!("# name\n{}", encode_pem(CERTIFICATE, FIRST)).repeat(20_000);
        assert_eq!(both(&format!("{bundle}{BEGIN}")), Err(PemError::MalformedBlock { line: 80_001 }));
    }

    fn both(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
        Pem::parse(text.as_bytes())?.certificates()
    }

    #[test]
    fn all_certificates_are_read_however_they_were_concatenated() {
        let first = encode_pem(CERTIFICATE, FIRST);
        let second = encode_pem(CERTIFICATE, SECOND);
        let wanted = Ok(vec![FIRST.to_vec(), SECOND.to_vec()]);

        let joined = format!("{}{second}", first.trim_end());
        let indented: String = format!("{first}{second}").lines().map(|line| format!("    {line}\n")).collect();
        let trusted = encode_pem(TRUSTED_CERTIFICATE, &[FIRST, b"\x30\x00"].concat());
        for saved in [
            format!("{first}{second}"),
            joined,
            indented,
            format!("{first}{second}").replace('\n', "\r\n"),
            format!("\u{feff}subject=CN = a\nissuer=CN = b\n{first}\n\n# the other\n{second}"),
            format!("{trusted}{}", second.replace(CERTIFICATE, "X509 CERTIFICATE")),
            format!("{}{first}{second}", encode_pem("EC PRIVATE KEY", b"\x30\x00")),
        ] {
            assert_eq!(both(&saved), wanted, "{saved}");
        }
    }

    #[test]
    fn half_a_block_is_refused_with_its_line() {
        let first = encode_pem(CERTIFICATE, FIRST);
        let second = encode_pem(CERTIFICATE, SECOND);
        for (saved, line) in [
            (format!("{first}{}", second.replace("-----END CERTIFICATE-----\n", "")), 4),
            (format!("{}{second}", first.replace("-----END CERTIFICATE-----\n", "")), 1),
            (format!("{first}{}", second.replace("-----BEGIN CERTIFICATE-----\n", "")), 5),
            (format!("{first}{}", second.replace("-----BEGIN", "----BEGIN")), 4),
            (format!("{first}{}", second.replace("-----BEGIN", "\u{2014}BEGIN")), 4),
            (format!("{first}{}", second.replace("END CERTIFICATE", "END KEY")), 4),
        ] {
            assert_eq!(both(&saved), Err(PemError::MalformedBlock { line }), "{saved}");
        }
        assert_eq!(both(&first.replace("MAN", "?")), Err(PemError::NotBase64 { line: 1 }));
    }

    #[test]
    fn a_missing_pem_block_error_lists_the_blocks_found() {
        let key = encode_pem("PRIVATE KEY", FIRST);
        assert_eq!(both(&key).unwrap_err().to_string(), "the file contains no certificate, only PRIVATE KEY");
        assert_eq!(both("").unwrap_err().to_string(), "the file contains no certificate");
        assert_eq!(Pem::parse(&[0x30, 0x82, 1, 0]).unwrap_err(), PemError::Binary);
        assert_eq!(Pem::parse(key.as_bytes()).unwrap().private_key(), Ok(key));
        let public = encode_pem("PUBLIC KEY", FIRST);
        assert_eq!(Pem::parse(public.as_bytes()).unwrap().public_key(), Ok(public));
    }

    #[test]
    fn an_encrypted_key_is_distinguished_from_a_broken_one() {
        let new = encode_pem("ENCRYPTED PRIVATE KEY", FIRST);
        let old = encode_pem("RSA PRIVATE KEY", FIRST).replacen(
            "-----\n",
            "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n",
            1,
        );

        for saved in [new, old] {
            let said = Pem::parse(saved.as_bytes()).unwrap().private_key();
            assert_eq!(said, Err(PemError::Encrypted { line: 1 }), "{saved}");
        }
    }
}
