//! Compresses large responses for clients that accept gzip, incrementally as the client reads.

use crate::body::{self, Chain, ResponseBody};
use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, header};
use std::io::{self, Write};

/// Smaller responses are not worth compressing. This matches upstream.
pub(crate) const MIN_BYTES: usize = 128 << 10;
/// How many bytes are compressed before yielding to other requests.
const CHUNK_BYTES: usize = 256 << 10;

/// Whether a request accepts gzip.
pub(crate) fn is_accepted(asked: &HeaderMap) -> bool {
    let said = asked.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    said.flat_map(|value| value.split(',')).any(|one| {
        let (name, weight) = one.split_once(';').unwrap_or((one, ""));
        name.trim().eq_ignore_ascii_case("gzip")
            && weight.trim().trim_start_matches("q=").parse() != Ok(0.0_f32)
    })
}

/// Returns `plain` as a compressed body.
pub(crate) fn body(plain: Chain) -> ResponseBody {
    stream(std::iter::once(plain))
}

/// Returns the concatenation of non-empty `pieces` as a compressed body.
pub(crate) fn stream(pieces: impl Iterator<Item = Chain> + Send + 'static) -> ResponseBody {
    let (mut encoder, mut pieces) = (GzEncoder::new(Vec::new(), Compression::fast()), pieces.peekable());
    body::incremental(std::iter::from_fn(move || {
        let piece = pieces.peek_mut()?;
        let plain = piece.copy_to_bytes(CHUNK_BYTES.min(piece.remaining()));
        pieces.next_if(Chain::is_empty);
        Some(compress(&mut encoder, &plain, pieces.peek().is_none()))
    }))
}

fn compress(encoder: &mut GzEncoder<Vec<u8>>, plain: &[u8], is_last: bool) -> io::Result<Chain> {
    encoder.write_all(plain)?;
    if is_last {
        encoder.try_finish()?;
    }
    Ok(Bytes::from(std::mem::take(encoder.get_mut())).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    #[test]
    fn a_quality_of_zero_rejects_gzip() {
        for (said, takes) in
            [("gzip", true), ("br, GZIP;q=0.5", true), ("gzip; q=0", false), ("identity", false)]
        {
            assert_eq!(
                is_accepted(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, said.parse().unwrap())])),
                takes,
                "{said}"
            );
        }
    }

    #[tokio::test]
    async fn chunks_form_one_gzip_stream() {
        let mut plain = Chain::default();
        (0..50_000).for_each(|i| plain.push(format!("{{\"name\":{i}}},")));
        let packed = body(plain.clone()).collect().await.unwrap().to_bytes();
        assert!(plain.remaining() > 2 * CHUNK_BYTES && packed.len() < plain.remaining() / 2);
        assert!(io::read_to_string(flate2::read::GzDecoder::new(&*packed)).unwrap() == plain.into_bytes());
    }

    #[tokio::test]
    async fn pieces_of_any_size_form_one_gzip_stream() {
        let texts =
            [1, CHUNK_BYTES, 3, 2 * CHUNK_BYTES + 1, 5].map(|length| length.to_string().repeat(length));
        let pieces = texts.clone().map(|text| Chain::from(Bytes::from(text)));
        let packed = stream(pieces.into_iter()).collect().await.unwrap().to_bytes();
        assert!(io::read_to_string(flate2::read::GzDecoder::new(&*packed)).unwrap() == texts.concat());
    }
}
