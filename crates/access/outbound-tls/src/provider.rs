//! Selects the cryptography library.

use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// Returns the cryptography of all TLS clients.
#[must_use]
#[expect(
    deprecated,
    reason = "rustls prefers aws-lc for its post-quantum key exchange, but ring needs only a C compiler"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
