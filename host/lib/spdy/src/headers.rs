//! SPDY/3 header blocks: length-prefixed name/value pairs, compressed with zlib and a predefined dictionary. All blocks
//! in one direction share one zlib stream.

use super::SpdyError;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use std::sync::LazyLock;

/// The maximum size of a decompressed header block in bytes.
const MAX_BLOCK: usize = 16 * 1024;

/// The first part of the dictionary. Each word is preceded by its length in four bytes.
const WORDS: [&str; 65] = [
    "options",
    "head",
    "post",
    "put",
    "delete",
    "trace",
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "accept-ranges",
    "age",
    "allow",
    "authorization",
    "cache-control",
    "connection",
    "content-base",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-md5",
    "content-range",
    "content-type",
    "date",
    "etag",
    "expect",
    "expires",
    "from",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-modified",
    "location",
    "max-forwards",
    "pragma",
    "proxy-authenticate",
    "proxy-authorization",
    "range",
    "referer",
    "retry-after",
    "server",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "vary",
    "via",
    "warning",
    "www-authenticate",
    "method",
    "get",
    "status",
    "200 OK",
    "version",
    "HTTP/1.1",
    "url",
    "public",
    "set-cookie",
    "keep-alive",
    "origin",
];

/// Second part of the dictionary.
const TAIL: &str = "10010120120220520630030230330430530630740240540640740840941041141241341441541641750250450520\
    3 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unautho\
    rized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service Unava\
    ilableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat\
    , Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+\
    xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=is\
    o-8859-1,utf-,*,enq=0.";

/// The dictionary (draft-mbelshe-httpbis-spdy-00, section 2.6.10.1).
static DICTIONARY: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut out = Vec::with_capacity(1423);
    for word in WORDS {
        put(&mut out, word.as_bytes());
    }
    out.extend_from_slice(TAIL.as_bytes());
    out
});

fn put(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(&u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(text);
}

/// The headers of a stream, with lowercase names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(Vec<(String, String)>);

impl Headers {
    /// Returns the value of a header, or an empty string if it is missing.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str()).unwrap_or_default()
    }

    pub fn of(pairs: &[(&str, &str)]) -> Self {
        Self(pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect())
    }

    /// Parses a decompressed block. Returns `None` if it is malformed.
    fn parse(mut block: &[u8]) -> Option<Self> {
        fn number(block: &mut &[u8]) -> Option<usize> {
            let (first, rest) = block.split_first_chunk::<4>()?;
            *block = rest;
            usize::try_from(u32::from_be_bytes(*first)).ok()
        }
        fn text(block: &mut &[u8]) -> Option<String> {
            let length = number(block)?;
            let (text, rest) = block.split_at_checked(length)?;
            *block = rest;
            String::from_utf8(text.to_vec()).ok()
        }
        let count = number(&mut block)?;
        // A pair takes at least eight bytes.
        let mut pairs = Vec::with_capacity(count.min(block.len() / 8));
        for _ in 0..count {
            pairs.push((text(&mut block)?.to_ascii_lowercase(), text(&mut block)?));
        }
        block.is_empty().then_some(Self(pairs))
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = u32::try_from(self.0.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        for (name, value) in &self.0 {
            put(&mut out, name.as_bytes());
            put(&mut out, value.as_bytes());
        }
        out
    }
}

/// Decompresses the header blocks of a peer, which must be passed in order.
#[derive(Debug)]
pub(crate) struct Reader(Decompress);

impl Reader {
    pub(crate) fn new() -> Self {
        Self(Decompress::new(true))
    }

    /// Reads one block.
    ///
    /// # Errors
    /// [`SpdyError::Headers`] if the block is not zlib data, uses another dictionary, is too long, or is malformed. No
    /// further block can be read after an error.
    pub(crate) fn read(&mut self, mut input: &[u8]) -> Result<Headers, SpdyError> {
        let mut block = Vec::new();
        while !input.is_empty() || block.len() == block.capacity() {
            if block.len() > MAX_BLOCK {
                return Err(SpdyError::Headers("too long"));
            }
            block.reserve(1024);
            let (before_in, before_out) = (self.0.total_in(), block.len());
            let result = self.0.decompress_vec(input, &mut block, FlushDecompress::Sync);
            let used = usize::try_from(self.0.total_in() - before_in).unwrap_or(usize::MAX);
            input = input.get(used..).unwrap_or_default();
            match result {
                // No progress: either all input is consumed, or the zlib stream ended before the input did.
                Ok(_) if used == 0 && block.len() == before_out => break,
                Ok(_) => {}
                Err(error) if error.needs_dictionary().is_some() => {
                    self.0
                        .set_dictionary(&DICTIONARY)
                        .map_err(|_| SpdyError::Headers("compressed with another dictionary"))?;
                }
                Err(_) => return Err(SpdyError::Headers("not valid zlib data")),
            }
        }
        if !input.is_empty() {
            return Err(SpdyError::Headers("not valid zlib data"));
        }
        if block.len() > MAX_BLOCK {
            return Err(SpdyError::Headers("too long"));
        }
        Headers::parse(&block).ok_or(SpdyError::Headers("malformed"))
    }
}

/// Compresses header blocks, which must be sent in the same order.
#[derive(Debug)]
pub(crate) struct Writer(Compress);

impl Writer {
    /// # Errors
    /// [`SpdyError::Headers`] if zlib rejects the dictionary.
    pub(crate) fn new() -> Result<Self, SpdyError> {
        let mut zlib = Compress::new(Compression::default(), true);
        zlib.set_dictionary(&DICTIONARY).map_err(|_| SpdyError::Headers("not compressible"))?;
        Ok(Self(zlib))
    }

    /// Compresses one block.
    ///
    /// # Errors
    /// [`SpdyError::Headers`] if zlib fails.
    pub(crate) fn write(&mut self, headers: &Headers) -> Result<Vec<u8>, SpdyError> {
        let block = headers.encode();
        let mut input = block.as_slice();
        let mut out = Vec::new();
        while !input.is_empty() || out.len() == out.capacity() {
            out.reserve(input.len() + 64);
            let before = self.0.total_in();
            self.0
                .compress_vec(input, &mut out, FlushCompress::Sync)
                .map_err(|_| SpdyError::Headers("not compressible"))?;
            let used = usize::try_from(self.0.total_in() - before).unwrap_or(usize::MAX);
            input = input.get(used..).unwrap_or_default();
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A zlib header identifies its dictionary by a checksum. This is the checksum of the SPDY/3 dictionary.
    #[test]
    fn the_dictionary_matches_spdy_3() {
        assert_eq!(DICTIONARY.len(), 1423);
        let block = Writer::new().unwrap().write(&Headers::default()).unwrap();
        assert_eq!(&block[2..6], &0xe3c6_a7c2_u32.to_be_bytes());
    }

    #[test]
    fn blocks_share_one_stream() {
        let (mut writer, mut reader) = (Writer::new().unwrap(), Reader::new());
        for i in 0..50 {
            let headers = Headers::of(&[("streamtype", "data"), ("requestid", &i.to_string())]);
            assert_eq!(reader.read(&writer.write(&headers).unwrap()).unwrap(), headers);
        }
    }

    #[test]
    fn a_decompression_bomb_is_rejected() {
        let bomb = Headers::of(&[("x", &"0".repeat(10 * MAX_BLOCK))]);
        let block = Writer::new().unwrap().write(&bomb).unwrap();
        assert!(matches!(Reader::new().read(&block), Err(SpdyError::Headers("too long"))));
    }

    proptest! {
        #[test]
        fn any_headers_round_trip(pairs in prop::collection::vec(("[a-z-]{0,20}", ".{0,40}"), 0..20)) {
            let headers = Headers(pairs);
            let block = Writer::new().unwrap().write(&headers).unwrap();
            prop_assert_eq!(Reader::new().read(&block).unwrap(), headers);
        }

        #[test]
        fn any_bytes_are_a_block_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let _ = Reader::new().read(&bytes);
            let _ = Headers::parse(&bytes);
            let mut known = Writer::new().unwrap().write(&Headers::default()).unwrap();
            known.extend_from_slice(&bytes);
            let _ = Reader::new().read(&known);
        }
    }
}
