//! Tests that only other pods see a pod's source port below 1024.

use crate::{Config, Embedding, Ipv4Net, Mode, Network};
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

/// Connects from `port` with TCP and with UDP. Returns the sources that `server` sees at its address `ip`.
pub(super) fn seen(
    client: &Netns,
    port: u16,
    to: SocketAddr,
    server: &Netns,
    at: SocketAddr,
) -> [SocketAddr; 2] {
    let (tcp, udp) = server.run(move || (TcpListener::bind(at).unwrap(), UdpSocket::bind(at).unwrap()));
    udp.set_read_timeout(Some(Duration::from_secs(5))).unwrap();

    let own = match to {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
    };
    let open = move |kind| {
        let socket = Socket::new(Domain::for_address(to), kind, None).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.bind(&own.into()).unwrap();
        socket.connect_timeout(&to.into(), Duration::from_secs(5)).unwrap();
        socket.send(b"?").unwrap();
        socket
    };
    let _open = client.run(move || [Type::STREAM, Type::DGRAM].map(open));
    [tcp.accept().unwrap().1, udp.recv_from(&mut [0]).unwrap().1]
}

#[test]
fn only_pods_see_a_reserved_source_port() {
    for mode in [Mode::Vxlan, Mode::HostGw, Mode::None] {
        let state = tempfile::tempdir().unwrap();
        let host = Host::new();
        let [outside, pod, other] = [(); 3].map(|()| Netns::new());
        host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
        host.netns.ip("addr add 2001:db8::1/64 dev uplink nodad");
        outside.ip("addr add 2001:db8::9/64 dev eth0 nodad");
        // The administrator exempts a network from masquerading, and a Service leads to it.
        host.netns.command("iptables -t nat -A POSTROUTING -d 192.0.2.9 -p tcp --dport 2001 -j ACCEPT");
        host.netns.command("iptables -t nat -A PREROUTING -d 10.96.0.9 -j MARK --or-mark 0x4000");
        host.netns.command("iptables -t nat -A PREROUTING -d 10.96.0.9 -j DNAT --to-destination 192.0.2.9");

        let config = Config {
            mode,
            node_address: "192.0.2.1".parse().ok(),
            direct: vec!["10.80.0.0/16".parse().unwrap()],
            ipv6: Embedding::within("fd00:80::/56"),
            ..Config::new("10.80.0.0/24".parse::<Ipv4Net>().unwrap(), state.path().join("network"))
        };
        let paths = [pod.path(), other.path()];
        let _network = host.block(async move {
            let network = Network::open(config).await.unwrap();
            network.attach("pod", &paths[0]).await.unwrap();
            network.attach("other", &paths[1]).await.unwrap();
            network
        });
        host.netns.command("iptables -t nat -I POSTROUTING -m mark --mark 0x4000/0x4000 -j MASQUERADE");
        wait_until("IPv6 is usable", || !host.netns.ip("addr").contains("tentative"));

        let mut servers = vec![
            ("192.0.2.9", &outside, "192.0.2.9"),
            ("2001:db8::9", &outside, "2001:db8::9"),
            ("10.96.0.9", &outside, "192.0.2.9"),
            ("192.0.2.1", &host.netns, "192.0.2.1"),
            ("10.80.0.1", &host.netns, "10.80.0.1"),
            ("2001:db8::1", &host.netns, "2001:db8::1"),
        ];
        if mode == Mode::None {
            outside.ip("addr add 10.80.9.9/32 dev eth0");
            outside.ip("route add 10.80.0.0/24 via 192.0.2.1");
            host.netns.ip("route add 10.80.9.9 via 192.0.2.9");
            servers.push(("10.80.9.9", &outside, "10.80.9.9"));
        }
        for (port, (to, server, own)) in (2001..).zip(servers) {
            let sources = seen(&pod, 900, at(to, port), server, at(own, port));
            assert!(sources.iter().all(|source| source.port() > 1023), "{mode} {to}: {sources:?}");
        }

        let to_pod = at("10.80.0.3", 2049);
        assert_eq!(seen(&pod, 900, to_pod, &other, to_pod), [at("10.80.0.2", 900); 2], "{mode}");
        let to_outside = at("192.0.2.9", 2049);
        assert_eq!(
            seen(&host.netns, 900, to_outside, &outside, to_outside),
            [at("192.0.2.1", 900); 2],
            "{mode}"
        );
    }
}
