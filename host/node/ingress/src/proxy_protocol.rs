//! Parses PROXY protocol headers of versions 1 and 2, in which a load balancer passes on the client's address.

use ppp::{v1, v2};
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The maximum length in bytes of a text header and of a binary header.
const MAX_LINE: usize = 107;
const MAX_BINARY_HEADER: usize = 4096;

/// Reads exactly the header. Returns the client's address, which is `peer` for a health check, or `None` if there is no
/// valid header.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin), peer: IpAddr) -> Option<IpAddr> {
    let mut header = vec![0; "PROXY UNKNOWN\r\n".len()];
    stream.read_exact(&mut header).await.ok()?;
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        header.push(stream.read_u8().await.ok()?);
        let (fixed, length) = (header.len(), usize::from(u16::from_be_bytes(*header.last_chunk()?)));
        header.resize((length <= MAX_BINARY_HEADER).then_some(fixed + length)?, 0);
        stream.read_exact(header.get_mut(fixed..)?).await.ok()?;
        let header = v2::Header::try_from(&header[..]).ok()?;
        return Some(match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(both)) => both.source_address.into(),
            (v2::Command::Proxy, v2::Addresses::IPv6(both)) => both.source_address.into(),
            _ => peer,
        });
    }
    while header.starts_with(b"PROXY ") && !header.ends_with(b"\n") && header.len() < MAX_LINE {
        header.push(stream.read_u8().await.ok()?);
    }
    if !header.is_ascii() || !header.ends_with(b"\r\n") {
        return None;
    }
    Some(match v1::Header::try_from(&header[..]).ok()?.addresses {
        v1::Addresses::Tcp4(both) => both.source_address.into(),
        v1::Addresses::Tcp6(both) => both.source_address.into(),
        v1::Addresses::Unknown => peer,
    })
}

#[cfg(test)]
mod tests {
    const HEADERS: [&[u8]; 2] = [
        b"PROXY TCP4 192.0.2.7 192.0.2.1 5 80\r\nGET",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\xc0\0\x02\x01\0\x05\0\x50GET",
    ];

    fn read(mut bytes: &[u8]) -> Option<(String, &[u8])> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        Some((runtime.block_on(super::read(&mut bytes, [10, 0, 0, 1].into()))?.to_string(), bytes))
    }

    proptest::proptest! {
        #[test]
        fn headers_are_read_to_their_end(version in 0..2_usize, place in 0..28_usize, byte: u8) {
            let mut bytes = HEADERS[version].to_vec();
            assert_eq!(read(&bytes), Some(("192.0.2.7".to_owned(), &b"GET"[..])));
            assert_eq!(read(&bytes[..place]), None);
            bytes[place] = byte;
            assert!(read(&bytes).is_none_or(|(_, rest)| rest.len() <= 3));
        }
    }
}
