//! Decompresses the bodies of RocketMQ messages.

use flate2::read::{GzDecoder, ZlibDecoder};
use lz4_flex::frame::FrameDecoder;
use ruzstd::decoding::StreamingDecoder;
use std::io::Read;

const DECOMPRESSED_BYTES_MAX: u64 = 16 << 20;

/// The proxy labels every compression as gzip, so the magic number decides.
pub(super) fn decompress(body: &[u8]) -> Option<Vec<u8>> {
    match body {
        [0x1f, 0x8b, ..] => read_limited(GzDecoder::new(body)),
        [0x04, 0x22, 0x4d, 0x18, ..] => read_limited(FrameDecoder::new(body)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            read_limited(StreamingDecoder::new_with_max_window_size(body, DECOMPRESSED_BYTES_MAX).ok()?)
        }
        _ => read_limited(ZlibDecoder::new(body)),
    }
}

fn read_limited(decoder: impl Read) -> Option<Vec<u8>> {
    let mut payload = Vec::new();
    let bytes = decoder.take(DECOMPRESSED_BYTES_MAX + 1).read_to_end(&mut payload).ok()?;
    (bytes as u64 <= DECOMPRESSED_BYTES_MAX).then_some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{
        Compression,
        read::{GzEncoder, ZlibEncoder},
    };
    use lz4_flex::frame::FrameEncoder;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};
    use std::io::{Write as _, repeat};

    #[test]
    fn each_compression_of_the_producers_is_decoded() {
        let payload: &[u8] = b"on on on on on on on on";
        let mut lz4 = FrameEncoder::new(Vec::<u8>::new());
        lz4.write_all(payload).unwrap();
        for body in [
            read_limited(GzEncoder::new(payload, Compression::fast())).unwrap(),
            read_limited(ZlibEncoder::new(payload, Compression::fast())).unwrap(),
            lz4.finish().unwrap(),
            compress_to_vec(payload, CompressionLevel::Fastest),
        ] {
            assert_eq!(decompress(&body).as_deref(), Some(payload));
        }
    }

    #[test]
    fn a_damaged_or_endless_body_is_rejected() {
        assert!(decompress(&[0x28, 0xb5, 0x2f, 0xfd]).is_none());
        assert!(read_limited(repeat(0)).is_none());
    }
}
