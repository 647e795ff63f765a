//! Addresses and networks: `ip("10.0.0.1")`, `cidr("10.0.0.0/8")`.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr};

const OF_IP: &[&str] = &["ip.() -> bool"];

pub(super) const ALL: &[Function] = &[
    Function::new("ip", CostModel::Read(1), &["(string) -> ip", "cidr.() -> ip"], |args| match args.get(0) {
        Some(Value::Opaque(_)) => Ok(Value::opaque(Opaque::Ip(network(args, 0)?.addr()))),
        _ => Ok(Value::opaque(Opaque::Ip(parse_ip(args.text(0)?)?))),
    }),
    Function::new("isIP", CostModel::Read(1), &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse_ip(args.text(0)?).is_ok()))
    }),
    Function::new("ip.isCanonical", CostModel::Read(2), &["(string) -> bool"], |args| {
        let text = args.text(0)?;
        Ok(Value::Bool(parse_ip(text)?.to_string() == text))
    }),
    Function::new("family", CostModel::One, &["ip.() -> int"], |args| {
        Ok(Value::Int(if address(args)?.is_ipv4() { 4 } else { 6 }))
    }),
    Function::new("isUnspecified", CostModel::One, OF_IP, |args| is(args, |ip| ip.is_unspecified())),
    Function::new("isLoopback", CostModel::One, OF_IP, |args| is(args, |ip| ip.is_loopback())),
    Function::new("isLinkLocalMulticast", CostModel::One, OF_IP, |args| {
        is(args, |ip| match ip {
            IpAddr::V4(ip) => ip.octets().starts_with(&[224, 0, 0]),
            IpAddr::V6(ip) => ip.segments().first().is_some_and(|s| s & 0xff0f == 0xff02),
        })
    }),
    Function::new("isLinkLocalUnicast", CostModel::One, OF_IP, |args| is(args, is_link_local)),
    Function::new("isGlobalUnicast", CostModel::One, OF_IP, |args| {
        is(args, |ip| {
            let is_broadcast = ip == IpAddr::V4(Ipv4Addr::BROADCAST);
            !(is_broadcast
                || ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_multicast()
                || is_link_local(ip))
        })
    }),
    Function::new("cidr", CostModel::Read(1), &["(string) -> cidr"], |args| {
        Ok(Value::opaque(Opaque::Cidr(parse_cidr(args.text(0)?)?)))
    }),
    Function::new("isCIDR", CostModel::Read(1), &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse_cidr(args.text(0)?).is_ok()))
    }),
    Function::new(
        "containsIP",
        CostModel::ContainsIp,
        &["cidr.(string) -> bool", "cidr.(ip) -> bool"],
        |args| {
            let ip = match args.get(1) {
                Some(Value::String(text)) => parse_ip(text)?,
                _ => match args.opaque(1)? {
                    Opaque::Ip(ip) => *ip,
                    _ => return Err(Failure::no_overload()),
                },
            };
            Ok(Value::Bool(network(args, 0)?.contains(&ip)))
        },
    ),
    Function::new(
        "containsCIDR",
        CostModel::ContainsCidr,
        &["cidr.(string) -> bool", "cidr.(cidr) -> bool"],
        |args| {
            let inner = match args.get(1) {
                Some(Value::String(text)) => parse_cidr(text)?,
                _ => network(args, 1)?,
            };
            Ok(Value::Bool(network(args, 0)?.contains(&inner)))
        },
    ),
    Function::new("prefixLength", CostModel::One, &["cidr.() -> int"], |args| {
        Ok(Value::Int(network(args, 0)?.prefix_len().into()))
    }),
    Function::new("masked", CostModel::One, &["cidr.() -> cidr"], |args| {
        Ok(Value::opaque(Opaque::Cidr(network(args, 0)?.trunc())))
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

fn network(args: &Args<'_, '_>, at: usize) -> Result<IpNet, Failure> {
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
    let reason = |_| {
        let reason = format!("ParseAddr({text:?}): unable to parse IP");
        Failure::new(format!("IP Address {text:?} parse error during conversion from string: {reason}"))
    };
    let ip: IpAddr = text.parse().map_err(reason)?;
    if is_mapped(ip) {
        return Err(Failure::new(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(ip)
}

/// Parses like Go's `netip.ParsePrefix`, which rejects the leading zeros that `IpNet`'s parser accepts.
fn parse_cidr(text: &str) -> Result<IpNet, Failure> {
    let failed = |reason: &str| {
        let reason = format!("netip.ParsePrefix({text:?}): {reason}");
        Failure::new(format!("network address parse error during conversion from string: {reason}"))
    };
    let (address, bits) = text.split_once('/').ok_or_else(|| failed("no '/'"))?;
    let address: IpAddr = address.parse().map_err(|_| failed("unable to parse IP"))?;
    let is_plain = !bits.is_empty()
        && bits.bytes().all(|b| b.is_ascii_digit())
        && (bits == "0" || !bits.starts_with('0'));
    let network = bits.parse().ok().filter(|_| is_plain).and_then(|bits| IpNet::new(address, bits).ok());
    let network = network.ok_or_else(|| failed("prefix length out of range"))?;
    if is_mapped(address) {
        return Err(Failure::new(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(network)
}
