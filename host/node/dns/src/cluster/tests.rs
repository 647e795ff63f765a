use super::*;
use crate::wire::{self, Edns, Message};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, Ipv6Addr};

fn delta(object: &Value) -> Delta {
    Delta { old: None, new: Some(Arc::new(Object::from_value(object).unwrap())) }
}

fn service(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec})
}

fn slice(name: &str, service: &str, headless: bool, endpoints: Value, ports: Value) -> Value {
    let mut labels = json!({"kubernetes.io/service-name": service});
    if headless {
        labels["service.kubernetes.io/headless"] = "".into();
    }
    json!({
        "metadata": {"name": name, "namespace": "shop", "labels": labels},
        "addressType": "IPv4", "endpoints": endpoints, "ports": ports,
    })
}

fn empty() -> Cluster {
    Cluster::new(Zone {
        domain: Name::parse("cluster.local").unwrap(),
        server: Ipv4Addr::new(10, 96, 0, 10),
        networks: vec!["10.96.0.0/16".parse().unwrap(), "10.244.0.0/14".parse().unwrap()],
    })
}

/// A namespace `shop` with one Service of each kind.
fn shop() -> Cluster {
    let cluster = empty();
    let http = json!([{"name": "http", "port": 80, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]);
    let web = json!({"type": "ClusterIP", "clusterIPs": ["10.96.0.7", "fd00::7"], "ports": http});
    let aliased = json!({"type": "ExternalName", "externalName": "www.Example.org"});
    for (name, spec) in [
        ("web", web),
        ("db", json!({"clusterIP": "None", "clusterIPs": ["None"], "ports": http})),
        ("empty", json!({"clusterIP": "None"})),
        ("outside", aliased),
        ("inside", json!({"type": "ExternalName", "externalName": "web.shop.svc.cluster.local"})),
        ("circle", json!({"type": "ExternalName", "externalName": "circle.shop.svc.cluster.local"})),
        ("number", json!({"type": "ExternalName", "externalName": "192.0.2.1"})),
        ("pending", json!({"type": "ClusterIP", "clusterIP": ""})),
    ] {
        cluster.service(&delta(&service(name, spec)));
    }
    let ports = json!([{"name": "http", "port": 8080, "protocol": "TCP"}]);
    let endpoint = |ip: &str, more: Value| {
        let mut endpoint = json!({"addresses": [ip], "conditions": {"ready": true}});
        endpoint.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        endpoint
    };
    let db = json!([
        endpoint("10.244.0.5", json!({"hostname": "db-0"})),
        endpoint("10.244.0.6", json!({})),
        endpoint("10.244.0.9", json!({"conditions": {"ready": false}})),
    ]);
    cluster.slice(&delta(&slice("db-a", "db", true, db, ports.clone())));
    let moving = json!([endpoint("10.244.0.6", json!({}))]);
    cluster.slice(&delta(&slice("db-b", "db", true, moving, ports.clone())));
    let web = json!([endpoint("10.244.0.7", json!({}))]);
    cluster.slice(&delta(&slice("web-a", "web", false, web, ports)));
    cluster.complete();
    cluster
}

fn query(name: &str, kind: u16) -> Query {
    let name = Name::parse(name).unwrap();
    Query { id: 1, flags: flag::RECURSION_DESIRED, name, kind, class: IN, edns: None }
}

fn data(record: &Record) -> String {
    let name = |bytes: &[u8]| {
        let message = [&[0, 1, 0x80, 0, 0, 1, 0, 0, 0, 0, 0, 0], bytes, &[0, 1, 0, 1]].concat();
        Message::read(&message).unwrap().question.0.to_string()
    };
    match record.kind {
        kind::A => Ipv4Addr::from(*record.data.first_chunk::<4>().unwrap()).to_string(),
        kind::AAAA => Ipv6Addr::from(*record.data.first_chunk::<16>().unwrap()).to_string(),
        kind::SRV => {
            let number = |at: usize| u16::from_be_bytes([record.data[at], record.data[at + 1]]);
            format!("{} {} {} {}", number(0), number(2), number(4), name(&record.data[6..]))
        }
        kind::TXT => String::from_utf8_lossy(&record.data[1..]).into_owned(),
        _ => name(&record.data),
    }
}

/// Returns the sorted data of all answer records, or the reason why there are none.
fn ask(cluster: &Cluster, name: &str, kind: u16) -> String {
    let reply = match cluster.answer(&query(name, kind)) {
        Step::Done(reply) => reply,
        Step::Ask { aliases, name } => return format!("{} -> {name}", aliases.len()),
    };
    assert!(reply.authoritative || reply.code != Code::NoError);
    let authority: Vec<&Record> = reply.authority.iter().collect();
    let nothing = matches!(reply.code, Code::NameError | Code::NoError) && reply.answers.is_empty();
    assert_eq!(authority.len(), usize::from(nothing), "a negative response needs an SOA record to be cached");
    let mut all: Vec<String> = reply.answers.iter().map(data).collect();
    all.sort();
    match reply.code {
        Code::NoError if all.is_empty() => "no data".to_owned(),
        Code::NoError => all.join(", "),
        Code::NameError => "no name".to_owned(),
        code => format!("{code:?}"),
    }
}

#[test]
fn services_and_endpoints() {
    let cluster = shop();
    for (name, kind, expected) in [
        ("web.shop.svc.cluster.local", kind::A, "10.96.0.7"),
        ("WEB.Shop.svc.Cluster.LOCAL", kind::A, "10.96.0.7"),
        ("web.shop.svc.cluster.local", kind::AAAA, "fd00::7"),
        ("web.shop.svc.cluster.local", kind::MX, "no data"),
        ("web.other.svc.cluster.local", kind::A, "no name"),
        ("pending.shop.svc.cluster.local", kind::A, "no name"),
        ("db.shop.svc.cluster.local", kind::A, "10.244.0.5, 10.244.0.6"),
        ("db.shop.svc.cluster.local", kind::AAAA, "no data"),
        ("empty.shop.svc.cluster.local", kind::A, "no name"),
        ("db-0.db.shop.svc.cluster.local", kind::A, "10.244.0.5"),
        ("db-0.db.shop.svc.cluster.local", kind::AAAA, "no data"),
        ("10-244-0-6.db.shop.svc.cluster.local", kind::A, "10.244.0.6"),
        // These endpoints have a hostname, are not ready, or belong to another Service.
        ("10-244-0-5.db.shop.svc.cluster.local", kind::A, "no name"),
        ("10-244-0-9.db.shop.svc.cluster.local", kind::A, "no name"),
        ("10-244-0-7.db.shop.svc.cluster.local", kind::A, "no name"),
        ("10-244-0-7.web.shop.svc.cluster.local", kind::A, "10.244.0.7"),
        ("a.db-0.db.shop.svc.cluster.local", kind::A, "no name"),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn srv_records() {
    let cluster = shop();
    let web = "0 100 80 web.shop.svc.cluster.local.";
    let db = "0 50 8080 10-244-0-6.db.shop.svc.cluster.local., 0 50 8080 db-0.db.shop.svc.cluster.local.";
    for (name, kind, expected) in [
        ("_http._tcp.web.shop.svc.cluster.local", kind::SRV, web),
        ("_http._tcp.db.shop.svc.cluster.local", kind::SRV, db),
        ("db.shop.svc.cluster.local", kind::SRV, db),
        ("_http._tcp.web.shop.svc.cluster.local", kind::A, "no data"),
        ("_tcp.web.shop.svc.cluster.local", kind::SRV, "no data"),
        ("_sctp.web.shop.svc.cluster.local", kind::SRV, "no name"),
        ("_http._udp.web.shop.svc.cluster.local", kind::SRV, "no name"),
        ("_._udp.web.shop.svc.cluster.local", kind::SRV, "no name"),
        ("_http._tcp.empty.shop.svc.cluster.local", kind::SRV, "no name"),
        ("_http._tcp.outside.shop.svc.cluster.local", kind::SRV, "no name"),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
    let Step::Done(reply) = cluster.answer(&query("_http._tcp.db.shop.svc.cluster.local", kind::SRV)) else {
        panic!("it is known here");
    };
    assert_eq!(reply.additional.len(), 2, "the addresses come along");
}

#[test]
fn external_names_are_cnames() {
    let cluster = shop();
    assert_eq!(ask(&cluster, "outside.shop.svc.cluster.local", kind::A), "1 -> www.Example.org.");
    assert_eq!(ask(&cluster, "outside.shop.svc.cluster.local", kind::CNAME), "www.Example.org.");
    let inside = "10.96.0.7, web.shop.svc.cluster.local.";
    assert_eq!(ask(&cluster, "inside.shop.svc.cluster.local", kind::A), inside);
    assert_eq!(ask(&cluster, "circle.shop.svc.cluster.local", kind::A), "ServerFailure");
    assert_eq!(ask(&cluster, "number.shop.svc.cluster.local", kind::A), "no name");
    // The Service changes its type and changes back.
    let alias = service("web", json!({"type": "ExternalName", "externalName": "example.org"}));
    cluster.service(&delta(&alias));
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", kind::A), "1 -> example.org.");
    assert_eq!(ask(&cluster, "7.0.96.10.in-addr.arpa", kind::PTR), "no name");
    cluster.service(&delta(&service("web", json!({"type": "ClusterIP", "clusterIP": "10.96.0.8"}))));
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", kind::A), "10.96.0.8");
    assert_eq!(ask(&cluster, "8.0.96.10.in-addr.arpa", kind::PTR), "web.shop.svc.cluster.local.");
}

#[test]
fn the_zone_apex() {
    let cluster = shop();
    for (name, kind, expected) in [
        ("cluster.local", kind::A, "no data"),
        ("cluster.local", kind::SOA, "ns.dns.cluster.local."),
        ("cluster.local", kind::NS, "ns.dns.cluster.local."),
        ("ns.dns.cluster.local", kind::A, "10.96.0.10"),
        ("dns-version.cluster.local", kind::TXT, "1.1.0"),
        ("dns-version.cluster.local", kind::A, "no data"),
        ("svc.cluster.local", kind::A, "no data"),
        ("shop.svc.cluster.local", kind::A, "no data"),
        ("nobody.svc.cluster.local", kind::A, "no name"),
        ("www.example.org.cluster.local", kind::A, "no name"),
        ("10-0-0-1.shop.pod.cluster.local", kind::A, "10.0.0.1"),
        ("10-0-0-1.shop.pod.cluster.local", kind::AAAA, "no data"),
        ("fd00--1.shop.pod.cluster.local", kind::AAAA, "fd00::1"),
        ("10-0-0-256.shop.pod.cluster.local", kind::A, "no name"),
        ("example.org", kind::A, "0 -> example.org."),
        ("mycluster.local", kind::A, "0 -> mycluster.local."),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn reverse_lookups() {
    let cluster = shop();
    let nibbles = "7.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa";
    for (name, kind, expected) in [
        ("7.0.96.10.in-addr.arpa", kind::PTR, "web.shop.svc.cluster.local."),
        (nibbles, kind::PTR, "web.shop.svc.cluster.local."),
        ("5.0.244.10.in-addr.arpa", kind::PTR, "db-0.db.shop.svc.cluster.local."),
        ("6.0.244.10.in-addr.arpa", kind::PTR, "10-244-0-6.db.shop.svc.cluster.local."),
        ("6.0.244.10.in-addr.arpa", kind::A, "no data"),
        // A pod without a hostname, and one that is not ready.
        ("7.0.244.10.in-addr.arpa", kind::PTR, "no name"),
        ("9.0.244.10.in-addr.arpa", kind::PTR, "no name"),
        ("1.2.0.192.in-addr.arpa", kind::PTR, "0 -> 1.2.0.192.in-addr.arpa."),
        ("0.192.in-addr.arpa", kind::PTR, "0 -> 0.192.in-addr.arpa."),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
    let authority = cluster.zone.authority(&Name::parse("7.0.246.10.in-addr.arpa").unwrap());
    assert_eq!(authority.name, Name::parse("10.in-addr.arpa").unwrap());
    // The copy in the other slice keeps the name.
    let gone = slice("db-b", "db", true, json!([]), json!([]));
    cluster.slice(&Delta { old: delta(&gone).new, new: None });
    assert_eq!(ask(&cluster, "6.0.244.10.in-addr.arpa", kind::PTR), "10-244-0-6.db.shop.svc.cluster.local.");
}

#[test]
fn addresses_are_rotated() {
    let cluster = shop();
    let first = || match cluster.answer(&query("db.shop.svc.cluster.local", kind::A)) {
        Step::Done(reply) => data(&reply.answers[0]),
        Step::Ask { .. } => panic!("it is known here"),
    };
    assert_ne!(first(), first());
}

#[test]
fn names_are_not_denied_before_the_initial_sync() {
    let cluster = empty();
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", kind::A), "ServerFailure");
    assert_eq!(ask(&cluster, "example.org", kind::A), "0 -> example.org.");
    let known = service("web", json!({"type": "ClusterIP", "clusterIP": "10.96.0.7"}));
    cluster.remember(&[delta(&known)], &[]);
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", kind::A), "10.96.0.7");
    cluster.complete();
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", kind::A), "no name");
}

#[test]
fn unsupported_queries_are_refused() {
    let cluster = shop();
    let refused = Step::Done(Reply::failed(Code::Refused));
    let question = query("web.shop.svc.cluster.local", kind::AXFR);
    assert_eq!(cluster.answer(&question), refused);
    assert_eq!(cluster.answer(&Query { kind: kind::TXT, class: 3, ..question.clone() }), refused);
    let modest = Query { flags: 0, ..query("example.org", kind::A) };
    assert_eq!(cluster.answer(&modest), refused, "it wants no recursion");
    let edns = Some(Edns { size: 1232, version: 1, dnssec: false });
    let future = Query { edns, ..query("web.shop.svc.cluster.local", kind::A) };
    let Step::Done(reply) = cluster.answer(&future) else { panic!("the query was forwarded") };
    let bytes = wire::reply(&future, &reply, 512);
    // BADVERS is 16: the upper bits of the code are in the OPT record.
    assert_eq!((bytes[3] & 15, bytes[bytes.len() - 6]), (0, 1));
}

#[test]
fn another_dns_server_takes_precedence() {
    let cluster = shop();
    let is_ours = cluster.is_ours();
    let dns = |labels: Value, selector: Value| {
        let spec = json!({"type": "ClusterIP", "clusterIP": "10.96.0.10", "selector": selector});
        delta(
            &json!({"metadata": {"name": "kube-dns", "namespace": "kube-system", "labels": labels}, "spec": spec}),
        )
    };
    assert!(*is_ours.borrow(), "no Service has the address");
    let label = json!({"dns.orlop.dev/answered-by": "node"});
    cluster.service(&dns(label.clone(), Value::Null));
    assert!(*is_ours.borrow());
    cluster.service(&dns(label.clone(), json!({"k8s-app": "kube-dns"})));
    assert!(!*is_ours.borrow());
    cluster.service(&dns(label, Value::Null));
    assert!(*is_ours.borrow());
    cluster.service(&dns(json!({}), Value::Null));
    assert!(!*is_ours.borrow());
}
