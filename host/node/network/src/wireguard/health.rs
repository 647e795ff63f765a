//! Finds the peers that do not answer handshakes. An idle peer has no session either, so only attempts count.

use super::peers::Peers;
use super::wg::{Dump, PublicKey};
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use std::collections::BTreeMap;

/// How long handshakes must fail before that is reported, in seconds. WireGuard repeats them every five.
const REPORT_AFTER: i64 = 10;
/// How long a failure is reported after the last attempt, in seconds.
const FORGET_AFTER: i64 = 60;
/// The maximum number of peers in a message.
const MAX_LISTED: usize = 5;

#[derive(Default)]
pub(super) struct Health {
    sent_bytes: BTreeMap<PublicKey, u64>,
    /// When the first and the last unanswered handshake with each peer were noticed.
    attempts: BTreeMap<PublicKey, (i64, i64)>,
    /// Whether more observations are needed to tell if a peer without a session is idle or unreachable.
    pub(super) is_undecided: bool,
}

impl Health {
    /// Describes the running nodes that do not respond, if there are any.
    pub(super) fn observe(&mut self, dump: &Dump, peers: &Peers, now: i64) -> Option<String> {
        let (before, mut silent) = (std::mem::take(self), Vec::new());
        for (key, state) in dump.peers.iter().filter(|(_, state)| !state.has_session(now)) {
            self.sent_bytes.insert(key.clone(), state.sent_bytes);
            self.is_undecided |= !before.sent_bytes.contains_key(key);
            let is_trying = before.sent_bytes.get(key).is_some_and(|sent| *sent < state.sent_bytes);
            let (first, last) = match before.attempts.get(key) {
                known if is_trying => (known.map_or(now, |(first, _)| *first), now),
                Some((first, last)) if now - last < FORGET_AFTER => (*first, *last),
                _ => continue,
            };
            self.attempts.insert(key.clone(), (first, last));
            self.is_undecided |= last - first < REPORT_AFTER;
            let node = peers.nodes_with(key).find(|node| !node.is_down && last - first >= REPORT_AFTER);
            silent.extend(node.zip(state.config.endpoint).map(|(node, at)| format!("{} at {at}", node.name)));
        }
        silent.sort();
        if silent.len() > MAX_LISTED {
            let others = format!("and {} more", silent.split_off(MAX_LISTED).len());
            silent.push(others);
        }
        (!silent.is_empty()).then(|| {
            format!(
                "no WireGuard handshake with {}: the address is unreachable, or a firewall drops UDP port {WIREGUARD_PORT}",
                silent.join(", ")
            )
        })
    }
}
