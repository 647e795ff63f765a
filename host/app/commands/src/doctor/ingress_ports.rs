//! Finds the nodes whose ingress controller lacks a port that routes need.

use orlop_apimachinery::ErrorChain;
use orlop_client::ingress_status::IngressStatus;
use orlop_client::{ApiClient, DynamicApi};
use orlop_doctor::{Report, Severity};
use orlop_types::resources::NODES;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);
const REMEDY: &str = "free the port, or exclude the node with the annotation orlop.dev/node-selector of the \
                      IngressClass orlop";

fn cause(status: &IngressStatus, port: u16) -> String {
    let holder = match status.claimed.get(&port) {
        Some(namespaces) => format!("a pod in namespace {}", Vec::from_iter(namespaces.clone()).join(", ")),
        None => "another program".to_owned(),
    };
    format!("its ingress does not serve port {port}, because {holder} has it")
}

/// Adds a warning for each such port.
pub(super) async fn examine(client: &dyn ApiClient, report: &mut Report) {
    let nodes = match tokio::time::timeout(TIMEOUT, DynamicApi::dynamic(client, &NODES, "").list()).await {
        Ok(Ok(nodes)) => nodes,
        Ok(Err(error)) => {
            return report.not_examined.push(format!("the ingress's ports: {}", ErrorChain(&error)));
        }
        Err(_) => {
            return report.not_examined.push("the ingress's ports: timed out reading the nodes".to_owned());
        }
    };

    for node in nodes {
        let Some(status) = IngressStatus::of(&node.to_value()) else { continue };
        let subject = format!("node {}", node.name());
        for port in &status.unavailable {
            report.add(
                Severity::Warning,
                "ingress-port-unavailable",
                &subject,
                &cause(&status, *port),
                REMEDY,
            );
        }
    }
}
