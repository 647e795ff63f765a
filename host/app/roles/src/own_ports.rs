//! Tells the pod network on which TCP ports this node serves its pods, so that it admits them through a host firewall.

use crate::Tasks;
use std::collections::BTreeSet;
use tokio::sync::watch;

/// Publishes the `fixed` ports, and those of the ingress while it listens. A port that the ingress could not open
/// belongs to another program, and must stay closed.
pub(super) fn publish(
    to: watch::Sender<BTreeSet<u16>>,
    fixed: BTreeSet<u16>,
    mut ingress: watch::Receiver<BTreeSet<u16>>,
    tasks: &Tasks,
) {
    ingress.mark_changed();
    tasks.spawn(async move {
        while ingress.changed().await.is_ok() {
            let ports = &fixed | &ingress.borrow_and_update();
            if *to.borrow() != ports {
                to.send_replace(ports);
            }
        }
    });
}
