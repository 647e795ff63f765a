//! Measures the time from an EndpointSlice write until it affects connections, with 10,000 Services.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use orlop_proxy::{Config, Mode, Proxy};
use orlop_testkit::MemoryApi;
use orlop_testkit::netns::{Host, at, wait_until};
use orlop_types::resources::{ENDPOINT_SLICES, SERVICES};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

fn main() {
    if orlop_tests::is_wanted("services") {
        for mode in [Mode::Iptables, Mode::Nftables] {
            measure(mode);
        }
    }
}

fn address(n: u16) -> String {
    format!("10.96.{}.{}", n / 250, n % 250 + 1)
}

fn measure(mode: Mode) {
    let (host, api, cancel) = (Host::new(), MemoryApi::new(), CancellationToken::new());
    host.netns.ip("address add 10.88.0.1/24 dev lo");
    host.netns.ip("route add default dev lo");
    host.netns.serve("old", 8080);
    host.netns.serve("new", 8081);
    for n in 0..10_000 {
        let name = format!("s{n}");
        let metadata =
            json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}});
        let service =
            json!({"metadata": metadata, "spec": {"clusterIP": address(n), "ports": [{"port": 80}]}});
        api.put(&SERVICES, service).unwrap();
        let endpoints = [1, 2].map(
            |i| json!({"addresses": [format!("10.88.0.{i}")], "nodeName": format!("n{}", (n + i) % 100)}),
        );
        api.put(
            &ENDPOINT_SLICES,
            json!({"metadata": metadata, "endpoints": endpoints, "ports": [{"port": 8080}]}),
        )
        .unwrap();
    }
    let mut informers = orlop_client::ServiceInformers::new(api.client());
    let config = Config { mode: Some(mode), ..Config::new("n0", None) };
    let running = Proxy::new(api.client(), config, &mut informers).run(cancel.clone());
    host.spawn(informers.run(cancel.clone()));
    host.spawn(async { running.await.unwrap() });
    wait_until("the rules are installed", || host.netns.dial(at(&address(0), 80)).is_ok());
    let change = |n| {
        std::thread::sleep(Duration::from_millis(300));
        let begun = Instant::now();
        api.modify(&ENDPOINT_SLICES, "default", &format!("s{n}"), |slice| {
            slice["ports"][0]["port"] = 8081.into()
        });
        while host.netns.dial(at(&address(n), 80)).unwrap().server != "new" {
            std::thread::sleep(Duration::from_millis(2));
        }
        begun.elapsed()
    };
    let mut times: Vec<Duration> = (1..=21).map(change).collect();
    times.sort();
    println!("{mode:?}: a change among 10,000 Services takes {:.0?}; p90 {:.0?}", times[10], times[18]);
    cancel.cancel();
}
