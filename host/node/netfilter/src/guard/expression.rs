//! Encodes the few nftables expressions that the guard needs, with the names of `linux/netfilter/nf_tables.h`. Pure.

use crate::netlink::{NESTED, put};
use std::net::{IpAddr, Ipv6Addr};

const NFTA_LIST_ELEM: u16 = 1;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CODE: u16 = 1;
const NFTA_VERDICT_CHAIN: u16 = 2;

const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;
const NFTA_META_SREG: u16 = 3;
const NFTA_CT_DREG: u16 = 1;
const NFTA_CT_KEY: u16 = 2;
const NFTA_PAYLOAD_DREG: u16 = 1;
const NFTA_PAYLOAD_BASE: u16 = 2;
const NFTA_PAYLOAD_OFFSET: u16 = 3;
const NFTA_PAYLOAD_LEN: u16 = 4;
const NFTA_BITWISE_SREG: u16 = 1;
const NFTA_BITWISE_DREG: u16 = 2;
const NFTA_BITWISE_LEN: u16 = 3;
const NFTA_BITWISE_MASK: u16 = 4;
const NFTA_BITWISE_XOR: u16 = 5;
const NFTA_CMP_SREG: u16 = 1;
const NFTA_CMP_OP: u16 = 2;
const NFTA_CMP_DATA: u16 = 3;
const NFTA_IMMEDIATE_DREG: u16 = 1;
const NFTA_IMMEDIATE_DATA: u16 = 2;

const NFT_REG_VERDICT: u32 = 0;
const NFT_REG_1: u32 = 1;
const NFT_META_MARK: u32 = 3;
const NFT_CT_STATE: u32 = 0;
const NFT_PAYLOAD_NETWORK_HEADER: u32 = 1;
const NFT_CMP_EQ: u32 = 0;
const NFT_CMP_NEQ: u32 = 1;
const NF_DROP: i32 = 0;
const NF_ACCEPT: i32 = 1;
const NFT_JUMP: i32 = -3;

/// The bits of the conntrack states `established` and `related`.
const ESTABLISHED_OR_RELATED: u32 = 0b110;

/// The offsets of the addresses in the IP headers.
const IPV4_SOURCE: u32 = 12;
const IPV4_DESTINATION: u32 = 16;
const IPV6_SOURCE: u32 = 8;
const IPV6_DESTINATION: u32 = 24;

pub(super) enum Verdict {
    Accept,
    Drop,
    Jump(&'static str),
}

/// The expressions of a rule. Each loads a value into the one register, or acts on that value.
#[derive(Clone, Default)]
pub(super) struct Rule(Vec<u8>);

pub(super) fn put_number(out: &mut Vec<u8>, kind: u16, number: u32) {
    put(out, kind, &number.to_be_bytes());
}

pub(super) fn put_name(out: &mut Vec<u8>, kind: u16, name: &str) {
    put(out, kind, &[name.as_bytes(), &[0]].concat());
}

fn length(value: &[u8]) -> u32 {
    u32::try_from(value.len()).unwrap_or(u32::MAX)
}

impl Rule {
    pub(super) fn expressions(&self) -> &[u8] {
        &self.0
    }

    /// Matches if the packet mark has all these bits.
    pub(super) fn has_mark(self, bits: u32) -> Self {
        let bits = bits.to_ne_bytes();
        self.load_mark().and(&bits).compare(NFT_CMP_EQ, &bits)
    }

    pub(super) fn clear_mark(self, bits: u32) -> Self {
        let store = [(NFTA_META_KEY, NFT_META_MARK), (NFTA_META_SREG, NFT_REG_1)];
        self.load_mark().and(&(!bits).to_ne_bytes()).push("meta", &store, &[])
    }

    /// Matches the packets of established connections, and those related to them.
    pub(super) fn established(self) -> Self {
        self.push("ct", &[(NFTA_CT_KEY, NFT_CT_STATE), (NFTA_CT_DREG, NFT_REG_1)], &[])
            .and(&ESTABLISHED_OR_RELATED.to_ne_bytes())
            .compare(NFT_CMP_NEQ, &[0; 4])
    }

    pub(super) fn source(self, address: IpAddr) -> Self {
        self.address(address, IPV4_SOURCE, IPV6_SOURCE)
    }

    pub(super) fn destination(self, address: IpAddr) -> Self {
        self.address(address, IPV4_DESTINATION, IPV6_DESTINATION)
    }

    /// Returns one rule for a source in `fe80::/10`, and one for such a destination.
    pub(super) fn link_local(self) -> [Self; 2] {
        let [mask, network] =
            [0xffc0, 0xfe80].map(|first| Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0).octets());
        [IPV6_SOURCE, IPV6_DESTINATION].map(|offset| {
            self.clone().load_header(offset, length(&mask)).and(&mask).compare(NFT_CMP_EQ, &network)
        })
    }

    pub(super) fn then(self, verdict: Verdict) -> Self {
        let mut content = Vec::new();
        let code = match verdict {
            Verdict::Accept => NF_ACCEPT,
            Verdict::Drop => NF_DROP,
            Verdict::Jump(chain) => {
                put_name(&mut content, NFTA_VERDICT_CHAIN, chain);
                NFT_JUMP
            }
        };
        put_number(&mut content, NFTA_VERDICT_CODE, code.cast_unsigned());

        let data = (NFTA_IMMEDIATE_DATA, NFTA_DATA_VERDICT | NESTED, &content[..]);
        self.push("immediate", &[(NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT)], &[data])
    }

    fn address(self, address: IpAddr, ipv4_offset: u32, ipv6_offset: u32) -> Self {
        let (offset, octets) = match address {
            IpAddr::V4(address) => (ipv4_offset, address.octets().to_vec()),
            IpAddr::V6(address) => (ipv6_offset, address.octets().to_vec()),
        };
        self.load_header(offset, length(&octets)).compare(NFT_CMP_EQ, &octets)
    }

    fn load_mark(self) -> Self {
        self.push("meta", &[(NFTA_META_KEY, NFT_META_MARK), (NFTA_META_DREG, NFT_REG_1)], &[])
    }

    fn load_header(self, offset: u32, length: u32) -> Self {
        let numbers = [
            (NFTA_PAYLOAD_DREG, NFT_REG_1),
            (NFTA_PAYLOAD_BASE, NFT_PAYLOAD_NETWORK_HEADER),
            (NFTA_PAYLOAD_OFFSET, offset),
            (NFTA_PAYLOAD_LEN, length),
        ];
        self.push("payload", &numbers, &[])
    }

    fn and(self, mask: &[u8]) -> Self {
        let numbers = [
            (NFTA_BITWISE_SREG, NFT_REG_1),
            (NFTA_BITWISE_DREG, NFT_REG_1),
            (NFTA_BITWISE_LEN, length(mask)),
        ];
        let zeros = vec![0; mask.len()];
        let data = [(NFTA_BITWISE_MASK, NFTA_DATA_VALUE, mask), (NFTA_BITWISE_XOR, NFTA_DATA_VALUE, &zeros)];
        self.push("bitwise", &numbers, &data)
    }

    fn compare(self, operator: u32, value: &[u8]) -> Self {
        let numbers = [(NFTA_CMP_SREG, NFT_REG_1), (NFTA_CMP_OP, operator)];
        self.push("cmp", &numbers, &[(NFTA_CMP_DATA, NFTA_DATA_VALUE, value)])
    }

    /// Appends an expression. Each of `data` is an attribute's type, and the type and payload of the one inside it.
    fn push(mut self, name: &str, numbers: &[(u16, u32)], data: &[(u16, u16, &[u8])]) -> Self {
        let mut arguments = Vec::new();
        for (kind, number) in numbers {
            put_number(&mut arguments, *kind, *number);
        }
        for (kind, inner_kind, payload) in data {
            let mut inner = Vec::new();
            put(&mut inner, *inner_kind, payload);
            put(&mut arguments, kind | NESTED, &inner);
        }

        let mut expression = Vec::new();
        put_name(&mut expression, NFTA_EXPR_NAME, name);
        put(&mut expression, NFTA_EXPR_DATA | NESTED, &arguments);
        put(&mut self.0, NFTA_LIST_ELEM | NESTED, &expression);
        self
    }
}
