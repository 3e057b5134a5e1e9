//! Encodes the cursors of device and alert lists. A checksum rejects one that is truncated or from another list.

use crate::{error_response::Problem, request::cursor::CURSOR_ID_BYTES_MAX};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rollcall_fleets::{AlertQuery, Cursor, DeviceQuery};
use rollcall_types::ClientId;
use sha2::{Digest, Sha256};

const CHECKSUM_BYTES: usize = 8;

/// The filters and the order of a list. The page size may change between pages.
pub(super) struct CursorScope(Vec<u8>);

impl CursorScope {
    pub(super) fn of_devices(query: &DeviceQuery) -> Self {
        let DeviceQuery { fleet, state, offline_for_ms, search, order, .. } = query;
        CursorScope(serde_json::to_vec(&(fleet, state, offline_for_ms, search, order)).unwrap_or_default())
    }

    pub(super) fn of_alerts(query: &AlertQuery, client_id: Option<&ClientId>) -> Self {
        let client_id = client_id.map(ClientId::as_str);
        CursorScope(serde_json::to_vec(&(&query.fleet, &query.rule, query.muted, client_id)).unwrap_or_default())
    }

    pub(super) fn encode(&self, cursor: &Cursor) -> String {
        let mut text = cursor.to_string();
        if text.len() > CURSOR_ID_BYTES_MAX {
            // It must fit into a request target. The last character sorts after the part that is cut off.
            text.truncate(text.floor_char_boundary(CURSOR_ID_BYTES_MAX));
            text.push(char::MAX);
        }
        URL_SAFE_NO_PAD.encode([self.checksum(text.as_bytes()).as_slice(), text.as_bytes()].concat())
    }

    pub(super) fn decode(&self, encoded: &str) -> Result<Cursor, Problem> {
        let bytes = URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
        let parts = bytes.split_first_chunk::<CHECKSUM_BYTES>().filter(|(found, text)| **found == self.checksum(text));
        parts.and_then(|(_, text)| Cursor::parse(std::str::from_utf8(text).ok()?)).ok_or(Problem::BAD_CURSOR)
    }

    fn checksum(&self, text: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let digest = Sha256::new().chain_update(&self.0).chain_update(text).finalize();
        std::array::from_fn(|index| digest[index])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_of_the_longest_client_id_fits_a_request_and_advances() {
        let scope = CursorScope::of_devices(&DeviceQuery::default());
        let long = Cursor::parse(&format!("7.0.{}", "规".repeat(21_845))).unwrap();
        let encoded = scope.encode(&long);
        assert!(encoded.len() < 60_000 && scope.decode(&encoded).unwrap() > long);
        assert_eq!(scope.decode(&encoded[..400]), Err(Problem::BAD_CURSOR));
    }
}
