//! Addresses and networks: `ip("10.0.0.1")`, `cidr("10.0.0.0/8")`.

use super::{Args, Function, Outcome};
use crate::cost::Price;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A network, or an address in one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cidr {
    pub(crate) address: IpAddr,
    pub(crate) bits: u8,
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

impl Cidr {
    fn mask(self, address: IpAddr) -> IpAddr {
        match address {
            IpAddr::V4(ip) => {
                let mask = u32::MAX.checked_shl(32 - u32::from(self.bits)).unwrap_or(0);
                Ipv4Addr::from_bits(ip.to_bits() & mask).into()
            }
            IpAddr::V6(ip) => {
                let mask = u128::MAX.checked_shl(128 - u32::from(self.bits)).unwrap_or(0);
                Ipv6Addr::from_bits(ip.to_bits() & mask).into()
            }
        }
    }

    fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4() && self.mask(address) == self.mask(self.address)
    }
}

const OF_IP: &[&str] = &["ip.() -> bool"];

pub(super) const ALL: &[Function] = &[
    Function::new("ip", Price::Read(1), &["(string) -> ip", "cidr.() -> ip"], |args| match args.get(0) {
        Some(Value::Opaque(_)) => Ok(Value::opaque(Opaque::Ip(network(args, 0)?.address))),
        _ => Ok(Value::opaque(Opaque::Ip(parse_ip(args.text(0)?)?))),
    }),
    Function::new("isIP", Price::Read(1), &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse_ip(args.text(0)?).is_ok()))
    }),
    Function::new("ip.isCanonical", Price::Read(2), &["(string) -> bool"], |args| {
        let text = args.text(0)?;
        Ok(Value::Bool(parse_ip(text)?.to_string() == text))
    }),
    Function::new("family", Price::One, &["ip.() -> int"], |args| {
        Ok(Value::Int(if address(args)?.is_ipv4() { 4 } else { 6 }))
    }),
    Function::new("isUnspecified", Price::One, OF_IP, |args| is(args, |ip| ip.is_unspecified())),
    Function::new("isLoopback", Price::One, OF_IP, |args| is(args, |ip| ip.is_loopback())),
    Function::new("isLinkLocalMulticast", Price::One, OF_IP, |args| {
        is(args, |ip| match ip {
            IpAddr::V4(ip) => ip.octets().starts_with(&[224, 0, 0]),
            IpAddr::V6(ip) => ip.segments().first().is_some_and(|s| s & 0xff0f == 0xff02),
        })
    }),
    Function::new("isLinkLocalUnicast", Price::One, OF_IP, |args| is(args, is_link_local)),
    Function::new("isGlobalUnicast", Price::One, OF_IP, |args| {
        is(args, |ip| {
            let is_broadcast = ip == IpAddr::V4(Ipv4Addr::BROADCAST);
            !(is_broadcast
                || ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_multicast()
                || is_link_local(ip))
        })
    }),
    Function::new("cidr", Price::Read(1), &["(string) -> cidr"], |args| {
        Ok(Value::opaque(Opaque::Cidr(parse_cidr(args.text(0)?)?)))
    }),
    Function::new("isCIDR", Price::Read(1), &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse_cidr(args.text(0)?).is_ok()))
    }),
    Function::new("containsIP", Price::ContainsIp, &["cidr.(string) -> bool", "cidr.(ip) -> bool"], |args| {
        let ip = match args.get(1) {
            Some(Value::String(text)) => parse_ip(text)?,
            _ => match args.opaque(1)? {
                Opaque::Ip(ip) => *ip,
                _ => return Err(Failure::no_overload()),
            },
        };
        Ok(Value::Bool(network(args, 0)?.contains(ip)))
    }),
    Function::new(
        "containsCIDR",
        Price::ContainsCidr,
        &["cidr.(string) -> bool", "cidr.(cidr) -> bool"],
        |args| {
            let inner = match args.get(1) {
                Some(Value::String(text)) => parse_cidr(text)?,
                _ => network(args, 1)?,
            };
            let outer = network(args, 0)?;
            Ok(Value::Bool(outer.bits <= inner.bits && outer.contains(inner.address)))
        },
    ),
    Function::new("prefixLength", Price::One, &["cidr.() -> int"], |args| {
        Ok(Value::Int(network(args, 0)?.bits.into()))
    }),
    Function::new("masked", Price::One, &["cidr.() -> cidr"], |args| {
        let network = network(args, 0)?;
        Ok(Value::opaque(Opaque::Cidr(Cidr { address: network.mask(network.address), ..network })))
    }),
];

const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn address(args: &Args<'_, '_>) -> Result<IpAddr, Failure> {
    match args.opaque(0)? {
        Opaque::Ip(ip) => Ok(*ip),
        _ => Err(Failure::no_overload()),
    }
}

fn is<'a>(args: &Args<'_, 'a>, test: fn(IpAddr) -> bool) -> Outcome<'a> {
    address(args).map(|ip| Value::Bool(test(ip)))
}

fn network(args: &Args<'_, '_>, at: usize) -> Result<Cidr, Failure> {
    match args.opaque(at)? {
        Opaque::Cidr(cidr) => Ok(*cidr),
        _ => Err(Failure::no_overload()),
    }
}

fn is_mapped(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some())
}

fn parse_ip(text: &str) -> Result<IpAddr, Failure> {
    if text.contains('%') {
        return Err(Failure::new(format!("IP address {text:?} with zone value is not allowed")));
    }
    let why = |_| {
        let why = format!("ParseAddr({text:?}): unable to parse IP");
        Failure::new(format!("IP Address {text:?} parse error during conversion from string: {why}"))
    };
    let ip: IpAddr = text.parse().map_err(why)?;
    if is_mapped(ip) {
        return Err(Failure::new(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(ip)
}

fn parse_cidr(text: &str) -> Result<Cidr, Failure> {
    let failed = |why: &str| {
        let why = format!("netip.ParsePrefix({text:?}): {why}");
        Failure::new(format!("network address parse error during conversion from string: {why}"))
    };
    let (address, bits) = text.split_once('/').ok_or_else(|| failed("no '/'"))?;
    let address: IpAddr = address.parse().map_err(|_| failed("unable to parse IP"))?;
    let most = if address.is_ipv4() { 32 } else { 128 };
    let is_plain = !bits.is_empty()
        && bits.bytes().all(|b| b.is_ascii_digit())
        && (bits == "0" || !bits.starts_with('0'));
    let bits = bits.parse().ok().filter(|bits| is_plain && *bits <= most);
    let bits = bits.ok_or_else(|| failed("prefix length out of range"))?;
    if is_mapped(address) {
        return Err(Failure::new(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(Cidr { address, bits })
}
