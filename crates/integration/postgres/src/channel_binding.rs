//! Computes `tls-server-end-point` of RFC 5929, which ties a SCRAM login to the server's certificate.

use sha2::{Digest as _, Sha256, Sha384, Sha512};

/// The signature algorithm follows the version and the serial number.
const ALGORITHM_END_MAX: usize = 72;
/// The object identifiers of the hash with RSA, with ECDSA, and as a parameter of RSA-PSS.
const SHA_384: [&[u8]; 3] = [
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0c",
    b"\x2a\x86\x48\xce\x3d\x04\x03\x03",
    b"\x60\x86\x48\x01\x65\x03\x04\x02\x02",
];
const SHA_512: [&[u8]; 3] = [
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0d",
    b"\x2a\x86\x48\xce\x3d\x04\x03\x04",
    b"\x60\x86\x48\x01\x65\x03\x04\x02\x03",
];

/// Uses the hash of the certificate's signature. A wrong choice only fails the login.
pub(crate) fn server_end_point(certificate: &[u8]) -> Vec<u8> {
    let start = certificate.get(..ALGORITHM_END_MAX).unwrap_or(certificate);
    let uses = |ids: [&[u8]; 3]| ids.into_iter().any(|id| start.windows(id.len()).any(|bytes| bytes == id));
    if uses(SHA_384) {
        Sha384::digest(certificate).to_vec()
    } else if uses(SHA_512) {
        Sha512::digest(certificate).to_vec()
    } else {
        Sha256::digest(certificate).to_vec()
    }
}
