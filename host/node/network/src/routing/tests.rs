use super::*;

fn cidr(text: &str) -> Ipv4Net {
    text.parse().unwrap()
}

fn ip(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, last)
}

fn peer(name: &str, address: Ipv4Addr, pods: &str) -> Peer {
    Peer::new(name, address, vec![cidr(pods)])
}

fn local(mode: Mode) -> Local {
    Local {
        ipv6: None,
        mode,
        address: ip(1),
        pod_cidr: cidr("10.244.1.0/24"),
        cluster: vec![cidr("10.244.0.0/16")],
    }
}

#[test]
fn entries_for_a_peer() {
    let two = peer("two", ip(2), "10.244.2.0/24");
    let base = Ipv4Addr::new(10, 244, 2, 0);
    assert_eq!(
        entries(&local(Mode::Vxlan), &two).unwrap(),
        [
            (Entry::Forwarding(ip(2)), ip(2)),
            (Entry::Neighbour(base), ip(2)),
            (Entry::Route(cidr("10.244.2.0/24")), base),
        ]
    );
    assert_eq!(entries(&local(Mode::HostGw), &two).unwrap(), [(Entry::Route(cidr("10.244.2.0/24")), ip(2))]);
    assert_eq!(entries(&local(Mode::None), &two).unwrap(), []);
}

#[test]
fn peers_that_would_misroute_packets_are_rejected() {
    let refused = |peer: Peer| entries(&local(Mode::Vxlan), &peer).unwrap_err().to_string();
    let outside = refused(peer("x", ip(2), "192.0.2.0/24"));
    assert_eq!(outside, "the podCIDR 192.0.2.0/24 of the node x is not in the cluster CIDR");
    let ours = refused(peer("x", ip(2), "10.244.1.128/25"));
    assert!(ours.contains("overlaps with this node's podCIDR 10.244.1.0/24"), "{ours}");
    let old = refused(peer("x", ip(1), "10.244.2.0/24"));
    assert!(old.contains("has the same address as this node, 192.0.2.1"), "{old}");
}

#[test]
fn the_table_does_not_depend_on_the_order() {
    let nodes = [
        peer("a", ip(2), "10.244.2.0/24"),
        peer("b", ip(3), "10.244.3.0/24"),
        // The same host under another name, and a node whose podCIDR is already in use.
        peer("c", ip(3), "10.244.4.0/24"),
        peer("d", ip(5), "10.244.2.0/24"),
    ];
    let build = |order: &[usize]| {
        let mut table = Table::default();
        for n in order {
            let entries = entries(&local(Mode::Vxlan), &nodes[*n]).unwrap();
            table.set(&nodes[*n].name, &entries);
        }
        table
    };
    let table = build(&[0, 1, 2, 3]);
    let all: Vec<_> = table.iter().collect();
    for order in [[3, 2, 1, 0], [1, 3, 0, 2]] {
        assert_eq!(build(&order).iter().collect::<Vec<_>>(), all);
    }
    assert_eq!(table.get(Entry::Neighbour(Ipv4Addr::new(10, 244, 2, 0))), Some(ip(2)), "the first by name");
    assert_eq!(table.claims(Entry::Route(cidr("10.244.2.0/24"))).len(), 2);

    // An entry that two peers share survives the removal of one.
    let mut table = table;
    let touched = table.set("b", &[]);
    assert_eq!(touched.len(), 3);
    assert_eq!(table.get(Entry::Forwarding(ip(3))), Some(ip(3)));
    assert_eq!(table.get(Entry::Route(cidr("10.244.3.0/24"))), None);
    table.set("a", &[]);
    assert_eq!(table.get(Entry::Neighbour(Ipv4Addr::new(10, 244, 2, 0))), Some(ip(5)));
    table.set("c", &[]);
    table.set("d", &[]);
    assert_eq!((table.iter().count(), table.peers().count()), (0, 0));
}

#[test]
fn existing_entries_are_kept_until_all_peers_are_known() {
    let (old, new) = (Entry::Route(cidr("10.244.2.0/24")), Entry::Route(cidr("10.244.3.0/24")));
    let mut table = Table::with_found(BTreeMap::from([(old, ip(2)), (new, ip(3))]));
    assert_eq!(table.get(old), Some(ip(2)));
    table.set("b", &[(new, ip(4))]);
    assert_eq!((table.get(new), table.iter().count()), (Some(ip(4)), 2));
    assert_eq!(table.forget_found(), [old]);
    assert_eq!((table.get(old), table.get(new)), (None, Some(ip(4))));
}
