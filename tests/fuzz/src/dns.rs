//! Fuzzes the node's DNS server, which parses input from any pod.

use anyhow::{Context, Result, ensure};
use orlop_apimachinery::Object;
use orlop_dns::{Config, Dns, SavedObjects};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, OnceLock};

/// Builds a query with or without EDNS.
fn question(name: &str, kind: u16, edns: bool) -> Vec<u8> {
    let mut message = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(edns)];
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend_from_slice(label.as_bytes());
    }
    message.push(0);
    message.extend_from_slice(&[kind.to_be_bytes(), [0, 1]].concat());
    if edns {
        message.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0]);
    }
    message
}

/// Queries of every type that the cluster can answer.
///
/// # Errors
/// Never; the signature matches the other seed functions.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    let names = [
        ("web.shop.svc.cluster.local", 1),
        ("web.shop.svc.cluster.local", 28),
        ("_http._tcp.db.shop.svc.cluster.local", 33),
        ("db-0.db.shop.svc.cluster.local", 1),
        ("outside.shop.svc.cluster.local", 5),
        ("10-0-0-1.shop.pod.cluster.local", 1),
        ("dns-version.cluster.local", 16),
        ("7.0.96.10.in-addr.arpa", 12),
        ("cluster.local", 6),
        ("example.org", 1),
    ];
    Ok(names.iter().flat_map(|(name, kind)| [false, true].map(|edns| question(name, *kind, edns))).collect())
}

/// A DNS server with the records of a small sample application.
fn dns() -> Result<Dns> {
    let service =
        |name: &str, spec: Value| json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec});
    let ports = json!([{"name": "http", "port": 80}]);
    let endpoints: Vec<Value> = (0..100)
        .map(|n| json!({"addresses": [format!("10.244.0.{n}")], "hostname": format!("db-{n}")}))
        .collect();
    let labels = json!({"kubernetes.io/service-name": "db"});
    let slice = json!({
        "metadata": {"name": "db-a", "namespace": "shop", "labels": labels},
        "endpoints": endpoints, "ports": ports,
    });
    let services = [
        service("web", json!({"clusterIP": "10.96.0.7", "ports": ports})),
        service("db", json!({"clusterIP": "None"})),
        service("outside", json!({"type": "ExternalName", "externalName": "example.org"})),
    ];
    let object = |value: &Value| Object::from_value(value).map(Arc::new);

    let dns = Dns::new(Config {
        listen: SocketAddrV4::new(Ipv4Addr::new(10, 96, 0, 10), 10053),
        domain: "cluster.local".to_owned(),
        networks: vec!["10.96.0.0/16".parse()?],
        resolv_conf: "".into(),
    })?;
    dns.restore(SavedObjects {
        services: services.iter().map(object).collect::<Result<_, _>>()?,
        slices: vec![object(&slice)?],
        settings: Vec::new(),
    });
    Ok(dns)
}

/// Checks that a response matches its query and fits the client's size limit, and that responses get no reply.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    static DNS: OnceLock<Result<Dns, String>> = OnceLock::new();
    let dns = DNS.get_or_init(|| dns().map_err(|error| error.to_string()));
    let dns = dns.as_ref().map_err(|error| anyhow::anyhow!("{error}"))?;
    let web = dns.answer(&question("web.shop.svc.cluster.local", 1, false)).context("no answer")?;
    ensure!(web.ends_with(&[10, 96, 0, 7]), "the sample Service does not resolve");
    let Some(answer) = dns.answer(input) else { return Ok(()) };
    let flags = |message: &[u8]| message.get(2).copied().context("a message without a header");
    ensure!(
        flags(input)? & 0x80 == 0 && flags(&answer)? & 0x80 != 0,
        "replied to a response, or the reply is not marked as a response"
    );
    ensure!(answer.get(..2) == input.get(..2), "the response ID does not match the query");
    ensure!((12..=1232).contains(&answer.len()), "invalid response size: {} bytes", answer.len());
    ensure!(dns.answer(&answer).is_none(), "replied to a response, so two servers would loop forever");
    Ok(())
}
