use super::*;
use crate::{names, wire};
use hickory_proto::op::Edns;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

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
        domain: names::parse("cluster.local").unwrap(),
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

fn query(name: &str, kind: RecordType) -> Query {
    wire::tests::query(name, kind, None)
}

fn data(record: &Record) -> String {
    match &record.data {
        RData::SOA(soa) => soa.mname.to_string(),
        data => data.to_string(),
    }
}

/// Returns the sorted data of all answer records, or the reason why there are none.
fn ask(cluster: &Cluster, name: &str, kind: RecordType) -> String {
    let reply = match cluster.answer(&query(name, kind)) {
        Step::Done(reply) => reply,
        Step::Ask { aliases, name } => return format!("{} -> {name}", aliases.len()),
    };
    assert!(reply.authoritative || reply.code != ResponseCode::NoError);
    let authority: Vec<&Record> = reply.authority.iter().collect();
    let nothing =
        matches!(reply.code, ResponseCode::NXDomain | ResponseCode::NoError) && reply.answers.is_empty();
    assert_eq!(authority.len(), usize::from(nothing), "a negative response needs an SOA record to be cached");
    let mut all: Vec<String> = reply.answers.iter().map(data).collect();
    all.sort();
    match reply.code {
        ResponseCode::NoError if all.is_empty() => "no data".to_owned(),
        ResponseCode::NoError => all.join(", "),
        ResponseCode::NXDomain => "no name".to_owned(),
        code => format!("{code:?}"),
    }
}

#[test]
fn services_and_endpoints() {
    let cluster = shop();
    for (name, kind, expected) in [
        ("web.shop.svc.cluster.local", RecordType::A, "10.96.0.7"),
        ("WEB.Shop.svc.Cluster.LOCAL", RecordType::A, "10.96.0.7"),
        ("web.shop.svc.cluster.local", RecordType::AAAA, "fd00::7"),
        ("web.shop.svc.cluster.local", RecordType::MX, "no data"),
        ("web.other.svc.cluster.local", RecordType::A, "no name"),
        ("pending.shop.svc.cluster.local", RecordType::A, "no name"),
        ("db.shop.svc.cluster.local", RecordType::A, "10.244.0.5, 10.244.0.6"),
        ("db.shop.svc.cluster.local", RecordType::AAAA, "no data"),
        ("empty.shop.svc.cluster.local", RecordType::A, "no name"),
        ("db-0.db.shop.svc.cluster.local", RecordType::A, "10.244.0.5"),
        ("db-0.db.shop.svc.cluster.local", RecordType::AAAA, "no data"),
        ("10-244-0-6.db.shop.svc.cluster.local", RecordType::A, "10.244.0.6"),
        // These endpoints have a hostname, are not ready, or belong to another Service.
        ("10-244-0-5.db.shop.svc.cluster.local", RecordType::A, "no name"),
        ("10-244-0-9.db.shop.svc.cluster.local", RecordType::A, "no name"),
        ("10-244-0-7.db.shop.svc.cluster.local", RecordType::A, "no name"),
        ("10-244-0-7.web.shop.svc.cluster.local", RecordType::A, "10.244.0.7"),
        ("a.db-0.db.shop.svc.cluster.local", RecordType::A, "no name"),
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
        ("_http._tcp.web.shop.svc.cluster.local", RecordType::SRV, web),
        ("_http._tcp.db.shop.svc.cluster.local", RecordType::SRV, db),
        ("db.shop.svc.cluster.local", RecordType::SRV, db),
        ("_http._tcp.web.shop.svc.cluster.local", RecordType::A, "no data"),
        ("_tcp.web.shop.svc.cluster.local", RecordType::SRV, "no data"),
        ("_sctp.web.shop.svc.cluster.local", RecordType::SRV, "no name"),
        ("_http._udp.web.shop.svc.cluster.local", RecordType::SRV, "no name"),
        ("_._udp.web.shop.svc.cluster.local", RecordType::SRV, "no name"),
        ("_http._tcp.empty.shop.svc.cluster.local", RecordType::SRV, "no name"),
        ("_http._tcp.outside.shop.svc.cluster.local", RecordType::SRV, "no name"),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
    let Step::Done(reply) = cluster.answer(&query("_http._tcp.db.shop.svc.cluster.local", RecordType::SRV))
    else {
        panic!("it is known here");
    };
    assert_eq!(reply.additional.len(), 2, "the addresses come along");
}

#[test]
fn external_names_are_cnames() {
    let cluster = shop();
    assert_eq!(ask(&cluster, "outside.shop.svc.cluster.local", RecordType::A), "1 -> www.Example.org.");
    assert_eq!(ask(&cluster, "outside.shop.svc.cluster.local", RecordType::CNAME), "www.Example.org.");
    let inside = "10.96.0.7, web.shop.svc.cluster.local.";
    assert_eq!(ask(&cluster, "inside.shop.svc.cluster.local", RecordType::A), inside);
    assert_eq!(ask(&cluster, "circle.shop.svc.cluster.local", RecordType::A), "ServFail");
    assert_eq!(ask(&cluster, "number.shop.svc.cluster.local", RecordType::A), "no name");
    // The Service changes its type and changes back.
    let alias = service("web", json!({"type": "ExternalName", "externalName": "example.org"}));
    cluster.service(&delta(&alias));
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", RecordType::A), "1 -> example.org.");
    assert_eq!(ask(&cluster, "7.0.96.10.in-addr.arpa", RecordType::PTR), "no name");
    cluster.service(&delta(&service("web", json!({"type": "ClusterIP", "clusterIP": "10.96.0.8"}))));
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", RecordType::A), "10.96.0.8");
    assert_eq!(ask(&cluster, "8.0.96.10.in-addr.arpa", RecordType::PTR), "web.shop.svc.cluster.local.");
}

#[test]
fn the_zone_apex() {
    let cluster = shop();
    for (name, kind, expected) in [
        ("cluster.local", RecordType::A, "no data"),
        ("cluster.local", RecordType::SOA, "ns.dns.cluster.local."),
        ("cluster.local", RecordType::NS, "ns.dns.cluster.local."),
        ("ns.dns.cluster.local", RecordType::A, "10.96.0.10"),
        ("dns-version.cluster.local", RecordType::TXT, "1.1.0"),
        ("dns-version.cluster.local", RecordType::A, "no data"),
        ("svc.cluster.local", RecordType::A, "no data"),
        ("shop.svc.cluster.local", RecordType::A, "no data"),
        ("nobody.svc.cluster.local", RecordType::A, "no name"),
        ("www.example.org.cluster.local", RecordType::A, "no name"),
        ("10-0-0-1.shop.pod.cluster.local", RecordType::A, "10.0.0.1"),
        ("10-0-0-1.shop.pod.cluster.local", RecordType::AAAA, "no data"),
        ("fd00--1.shop.pod.cluster.local", RecordType::AAAA, "fd00::1"),
        ("10-0-0-256.shop.pod.cluster.local", RecordType::A, "no name"),
        ("example.org", RecordType::A, "0 -> example.org."),
        ("mycluster.local", RecordType::A, "0 -> mycluster.local."),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn reverse_lookups() {
    let cluster = shop();
    let nibbles = "7.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa";
    for (name, kind, expected) in [
        ("7.0.96.10.in-addr.arpa", RecordType::PTR, "web.shop.svc.cluster.local."),
        (nibbles, RecordType::PTR, "web.shop.svc.cluster.local."),
        ("5.0.244.10.in-addr.arpa", RecordType::PTR, "db-0.db.shop.svc.cluster.local."),
        ("6.0.244.10.in-addr.arpa", RecordType::PTR, "10-244-0-6.db.shop.svc.cluster.local."),
        ("6.0.244.10.in-addr.arpa", RecordType::A, "no data"),
        // A pod without a hostname, and one that is not ready.
        ("7.0.244.10.in-addr.arpa", RecordType::PTR, "no name"),
        ("9.0.244.10.in-addr.arpa", RecordType::PTR, "no name"),
        ("1.2.0.192.in-addr.arpa", RecordType::PTR, "0 -> 1.2.0.192.in-addr.arpa."),
        ("0.192.in-addr.arpa", RecordType::PTR, "0 -> 0.192.in-addr.arpa."),
    ] {
        assert_eq!(ask(&cluster, name, kind), expected, "{name} {kind}");
    }
    let authority = cluster.zone.authority(&names::parse("7.0.246.10.in-addr.arpa").unwrap());
    assert_eq!(authority.name, names::parse("10.in-addr.arpa").unwrap());
    // The copy in the other slice keeps the name.
    let gone = slice("db-b", "db", true, json!([]), json!([]));
    cluster.slice(&Delta { old: delta(&gone).new, new: None });
    assert_eq!(
        ask(&cluster, "6.0.244.10.in-addr.arpa", RecordType::PTR),
        "10-244-0-6.db.shop.svc.cluster.local."
    );
}

#[test]
fn addresses_are_rotated() {
    let cluster = shop();
    let first = || match cluster.answer(&query("db.shop.svc.cluster.local", RecordType::A)) {
        Step::Done(reply) => data(&reply.answers[0]),
        Step::Ask { .. } => panic!("it is known here"),
    };
    assert_ne!(first(), first());
}

#[test]
fn names_are_not_denied_before_the_initial_sync() {
    let cluster = empty();
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", RecordType::A), "ServFail");
    assert_eq!(ask(&cluster, "example.org", RecordType::A), "0 -> example.org.");
    let known = service("web", json!({"type": "ClusterIP", "clusterIP": "10.96.0.7"}));
    cluster.remember(&[delta(&known)], &[]);
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", RecordType::A), "10.96.0.7");
    cluster.complete();
    assert_eq!(ask(&cluster, "web.shop.svc.cluster.local", RecordType::A), "no name");
}

#[test]
fn unsupported_queries_are_refused() {
    let cluster = shop();
    let refused = Step::Done(Reply::failed(ResponseCode::Refused));
    let question = query("web.shop.svc.cluster.local", RecordType::AXFR);
    assert_eq!(cluster.answer(&question), refused);
    assert_eq!(
        cluster.answer(&Query { kind: RecordType::TXT, class: DNSClass::CH, ..question.clone() }),
        refused
    );
    let mut modest = query("example.org", RecordType::A);
    modest.metadata.recursion_desired = false;
    assert_eq!(cluster.answer(&modest), refused, "it wants no recursion");
    let edns = Some(Edns::new().set_version(1).clone());
    let future = Query { edns, ..query("web.shop.svc.cluster.local", RecordType::A) };
    let Step::Done(reply) = cluster.answer(&future) else { panic!("the query was forwarded") };
    let bytes = wire::reply(&future, &reply, 512).unwrap();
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
