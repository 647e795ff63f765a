//! Nodes on hosts that an administrator has hardened.

mod firewall;
mod umask;

use anyhow::Result;
use orlop_tests::Machines;

/// Returns the name of the only pod on a node.
fn pod_on(m: &Machines, at: u8) -> Result<String> {
    let selector = format!("--field-selector=spec.nodeName={}", m.name(at));
    m.kubectl(0, &["get", "pods", &selector, "--output=jsonpath={.items[0].metadata.name}"])
}
