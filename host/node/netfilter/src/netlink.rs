//! The subset of netlink that netfilter needs: requests, dumps, transactions and attributes.
//!
//! All calls block, so they must not run on async threads. A socket belongs to the network namespace of the thread that
//! creates it.

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send, setsockopt,
    socket, sockopt,
};
use nix::sys::time::TimeVal;
use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP: u16 = 0x300;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;

/// The sizes of the netlink header and of the netfilter header that follows it.
const HEADER: usize = 16;
const NETFILTER_HEADER: usize = 4;

/// Clears the bits of an attribute's type that describe its encoding.
const TYPE_MASK: u16 = 0x3fff;
pub(crate) const NESTED: u16 = 0x8000;

/// The receive buffer size. One datagram of a dump fills at most half of it.
const BUFFER: usize = 64 << 10;

/// The kernel responds immediately. This timeout only guards against unexpected hangs.
const TIMEOUT_SECONDS: i64 = 5;

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFT_MSG_GETGEN: u16 = 16;
const NFTA_GEN_ID: u16 = 1;

pub(crate) struct Socket {
    fd: OwnedFd,
    sequence: Cell<u32>,
}

/// A request to a subsystem of netfilter.
pub(crate) struct Request<'a> {
    pub(crate) subsystem: u16,
    pub(crate) message: u16,
    /// `AF_INET`, `AF_INET6` or 0.
    pub(crate) family: u8,
    /// Requests all entries instead of the one that the attributes identify.
    pub(crate) dump: bool,
    pub(crate) attributes: &'a [u8],
}

/// One message of an nftables transaction.
pub(crate) struct Change {
    pub(crate) message: u16,
    pub(crate) flags: u16,
    pub(crate) attributes: Vec<u8>,
}

/// The fields of the netlink header and of the netfilter header.
struct Header {
    kind: u16,
    flags: u16,
    sequence: u32,
    family: u8,
    resource: u16,
}

impl Header {
    fn encode(&self, attributes: &[u8]) -> io::Result<Vec<u8>> {
        let length = HEADER + NETFILTER_HEADER + attributes.len();
        let mut message = Vec::with_capacity(length);
        message.extend(u32::try_from(length).map_err(io::Error::other)?.to_ne_bytes());
        message.extend(self.kind.to_ne_bytes());
        message.extend((NLM_F_REQUEST | self.flags).to_ne_bytes());
        message.extend(self.sequence.to_ne_bytes());
        message.extend([0; 4]);

        message.extend([self.family, 0]);
        message.extend(self.resource.to_be_bytes());
        message.extend(attributes);
        Ok(message)
    }
}

fn number(buf: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(buf.get(at..at + 4)?.try_into().ok()?))
}

fn short(buf: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(buf.get(at..at + 2)?.try_into().ok()?))
}

impl Socket {
    pub(crate) fn open() -> io::Result<Self> {
        let fd = socket(
            AddressFamily::Netlink,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkNetFilter,
        )?;
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        setsockopt(&fd, sockopt::ReceiveTimeout, &TimeVal::new(TIMEOUT_SECONDS, 0))?;
        Ok(Self { fd, sequence: Cell::new(0) })
    }

    fn next_sequence(&self) -> u32 {
        self.sequence.set(self.sequence.get().wrapping_add(1));
        self.sequence.get()
    }

    /// Sends a request and passes the attributes of each response message to `each`.
    pub(crate) fn request(&self, request: &Request<'_>, each: impl FnMut(&[u8])) -> io::Result<()> {
        let sequence = self.next_sequence();
        let header = Header {
            kind: request.subsystem << 8 | request.message,
            flags: if request.dump { NLM_F_DUMP } else { NLM_F_ACK },
            sequence,
            family: request.family,
            resource: 0,
        };
        self.exchange(&header.encode(request.attributes)?, sequence, each)
    }

    /// Applies changes to the nftables of a family in one transaction.
    pub(crate) fn commit(&self, family: u8, changes: &[Change]) -> io::Result<()> {
        // With one sequence number, the first response is the first error, or else the last change's acknowledgement.
        let sequence = self.next_sequence();
        let boundary =
            |kind| Header { kind, flags: 0, sequence, family: 0, resource: NFNL_SUBSYS_NFTABLES }.encode(&[]);

        let mut batch = boundary(NFNL_MSG_BATCH_BEGIN)?;
        for (number, change) in (1..).zip(changes) {
            let kind = NFNL_SUBSYS_NFTABLES << 8 | change.message;
            let flags = change.flags | if number == changes.len() { NLM_F_ACK } else { 0 };
            batch.extend(Header { kind, flags, sequence, family, resource: 0 }.encode(&change.attributes)?);
        }
        batch.extend(boundary(NFNL_MSG_BATCH_END)?);

        // A transaction is one datagram. Without the permission for this, only a large one fails.
        _ = setsockopt(&self.fd, sockopt::SndBufForce, &batch.len().max(BUFFER));
        self.exchange(&batch, sequence, |_| {})
    }

    fn exchange(&self, message: &[u8], sequence: u32, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        send(self.fd.as_raw_fd(), message, MsgFlags::empty())?;
        let mut buffer = vec![0; BUFFER];
        loop {
            let n = match recv(self.fd.as_raw_fd(), &mut buffer, MsgFlags::MSG_TRUNC) {
                Err(Errno::EINTR) => continue,
                other => other?,
            };
            let Some(answers) = buffer.get(..n) else {
                return Err(io::Error::other("the netlink response is too long"));
            };
            if read(answers, sequence, &mut each)? {
                return Ok(());
            }
        }
    }
}

/// Parses the messages of one datagram. Returns whether it contained the final message.
fn read(mut answers: &[u8], expected: u32, each: &mut impl FnMut(&[u8])) -> io::Result<bool> {
    while let (Some(length), Some(kind), Some(sequence)) =
        (number(answers, 0), short(answers, 4), number(answers, 8))
    {
        let length = length as usize;
        let Some(message) = answers.get(HEADER..length) else {
            return Err(io::Error::other("the netlink response is truncated"));
        };
        if sequence == expected {
            match kind {
                NLMSG_DONE => return Ok(true),
                NLMSG_ERROR => {
                    return match number(message, 0).map(u32::cast_signed) {
                        Some(0) => Ok(true),
                        Some(code) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                        None => Err(io::Error::other("the netlink response is truncated")),
                    };
                }
                _ => each(message.get(NETFILTER_HEADER..).unwrap_or_default()),
            }
        }
        answers = answers.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(false)
}

/// Iterates over the type and payload of each attribute in `buf`. A truncated attribute is skipped.
pub(crate) fn attributes(mut buf: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (length, kind) = (usize::from(short(buf, 0)?), short(buf, 2)?);
        let content = buf.get(4..length)?;
        buf = buf.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind & TYPE_MASK, content))
    })
}

/// Returns the payload of the first attribute of a type.
pub(crate) fn attribute(buf: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(buf).find(|(k, _)| *k == kind).map(|(_, content)| content)
}

/// Appends an attribute.
pub(crate) fn put(out: &mut Vec<u8>, kind: u16, content: &[u8]) {
    // Our attributes are at most a few hundred bytes long.
    let length = u16::try_from(content.len() + 4).unwrap_or(u16::MAX);
    out.extend(length.to_ne_bytes());
    out.extend(kind.to_ne_bytes());
    out.extend(content);
    out.resize(out.len().next_multiple_of(4), 0);
}

/// Returns the nf_tables generation of this network namespace. It increases with every rule change, including those of
/// `iptables-nft`.
pub fn rules_generation() -> io::Result<Option<u32>> {
    let request = Request {
        subsystem: NFNL_SUBSYS_NFTABLES,
        message: NFT_MSG_GETGEN,
        family: 0,
        dump: false,
        attributes: &[],
    };
    let mut generation = None;
    Socket::open()?.request(&request, |answer| {
        generation =
            attribute(answer, NFTA_GEN_ID).and_then(|id| Some(u32::from_be_bytes(id.try_into().ok()?)));
    })?;
    Ok(generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_round_trip() {
        let mut inner = Vec::new();
        put(&mut inner, 1, &[7]);
        put(&mut inner, 2, &[1, 2, 3, 4]);
        let mut outer = Vec::new();
        put(&mut outer, 5 | NESTED, &inner);
        put(&mut outer, 6, &[]);
        assert_eq!(outer.len() % 4, 0);
        let nested = attribute(&outer, 5).unwrap();
        assert_eq!(attributes(nested).collect::<Vec<_>>(), [(1, &[7][..]), (2, &[1, 2, 3, 4][..])]);
        assert_eq!(attribute(&outer, 6), Some(&[][..]));
        assert_eq!(attribute(&outer, 7), None);
    }

    #[test]
    fn no_response_makes_the_parser_panic_or_hang() {
        let mut answer = Vec::new();
        for (kind, body) in [(0x100u16, &[0; 12][..]), (NLMSG_ERROR, &(-2i32).to_ne_bytes()[..])] {
            answer.extend(u32::try_from(HEADER + body.len()).unwrap().to_ne_bytes());
            answer.extend(kind.to_ne_bytes());
            answer.extend([0; 2]);
            answer.extend(9u32.to_ne_bytes());
            answer.extend([0; 4]);
            answer.extend(body);
        }
        let mut seen = 0;
        let error = read(&answer, 9, &mut |_| seen += 1).unwrap_err();
        assert_eq!((seen, error.raw_os_error()), (1, Some(2)));
        assert!(!read(&answer, 8, &mut |_| panic!("a response to another request")).unwrap());
        for cut in 0..answer.len() {
            let _ = read(&answer[..cut], 9, &mut |a| assert!(attributes(a).count() < 9));
            for flip in [1, 0x80, 0xff] {
                let mut damaged = answer.clone();
                damaged[cut] ^= flip;
                let _ = read(&damaged, 9, &mut |a| assert!(attributes(a).count() < 9));
            }
        }
    }
}
