//! Clusters whose hosts move to another network.

use crate::doctor;
use anyhow::{Result, ensure};
use orlop_tests::{Machines, eventually, succeed};
use std::net::Ipv4Addr;

/// Returns the address of a host after [`renumber`].
fn new_address(at: u8) -> String {
    format!("10.215.0.{}", 10 + at)
}

fn renumber(m: &Machines, at: u8) -> Result<()> {
    let script = format!(
        "ip address flush dev eth0; ip address add {}/24 dev eth0; ip route add default via 10.215.0.254",
        new_address(at)
    );
    succeed(m.lan().command(at, "sh").args(["-ec", &script])).map(drop)
}

#[test]
fn a_cluster_survives_new_addresses_of_all_nodes() -> Result<()> {
    let mut m = Machines::new(3, 1)?;
    let [a, b, c, _] = m.address(0).octets();
    m.bootstrap_args = vec![format!("--virtual-ip={}", Ipv4Addr::new(a, b, c, 200))];
    m.start_all()?;
    m.bootstrap_args.clear();
    m.kubectl(0, &["create", "configmap", "kept"])?;
    eventually("the note of all masters", || {
        Ok(std::fs::read_to_string(m.data(0).join("members.json"))?.contains("master-3").then_some(()))
    })?;

    for at in 0..4 {
        m.kill(at)?;
        renumber(&m, at)?;
    }
    doctor::reports(|args| m.orlop(0, args), "address-changed", "which this host does not have")?;

    // The first master cannot find the others, and the doctor names the step.
    m.spawn_server(0, &["--node-ip", &new_address(0)])?;
    doctor::reports(|args| m.orlop(0, args), "address-changed", &format!("changed to {}", new_address(0)))?;
    let advice = m.orlop(0, &["doctor"])?.stdout;
    ensure!(advice.contains("--join https://"), "{advice}");
    ensure!(!advice.contains("master remove") && !advice.contains("store recover"), "{advice}");

    let first = format!("https://{}:6443", new_address(0));
    for at in 1..3 {
        m.spawn_server(at, &["--node-ip", &new_address(at), "--join", &first])?;
    }
    m.spawn(3, "agent", &["--node-ip", &new_address(3), "--server", &first])?;

    // Each kubeconfig has given up the virtual IP, which is on the old network.
    for at in 0..3 {
        eventually("the write from before the move", || {
            let get = m.try_kubectl(at, &["get", "configmap", "kept", "--request-timeout=2s"])?;
            Ok(get.success.then_some(()))
        })?;
    }
    let all: Vec<String> = (0..4).map(new_address).collect();
    let internal = "{.items[*].status.addresses[?(@.type=='InternalIP')].address}";
    eventually("the new addresses of the Nodes", || {
        let listed = m.kubectl(0, &["get", "nodes", "-o", &format!("jsonpath={internal}")])?;
        Ok((listed == all.join(" ")).then_some(()))
    })?;
    m.wait_for(0, &["endpointslice", "kubernetes"], "{.endpoints[*].addresses[0]}", &all[..3].join(" "))?;
    doctor::reports(|args| m.orlop(0, args), "node-settings", "--virtual-ip NEW_ADDRESS")?;

    // The store has recorded the addresses, so a later start needs no flag.
    eventually("the new addresses of the members", || {
        let listed = m.orlop(0, &["master", "list"])?.stdout;
        Ok(all[..3].iter().all(|address| listed.contains(address)).then_some(()))
    })
}
