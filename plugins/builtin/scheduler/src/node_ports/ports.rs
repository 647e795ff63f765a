//! The plugin's logic, which can be tested natively.
//!
//! `0.0.0.0` (entry 0 of the dictionary of IPs) stands for every address, as in Kubernetes.

use orlop_sdk::apimachinery::json::key;
use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Delta, Explanation, Mirror, Prepared, Reason, Synced, column, dictionary, each_bit,
    set_bit,
};
use orlop_sdk::serde_json::Value;
use std::collections::HashMap;

/// A requested host port.
#[derive(Debug, PartialEq, Eq)]
struct Wanted {
    ip: String,
    /// The protocol and port, packed as in the column.
    low: u64,
}

impl Wanted {
    fn read(port: &Value) -> Option<Self> {
        let text = |field: &str| key::text(port, field);
        let protocol = match text("protocol") {
            "UDP" => 1,
            "SCTP" => 2,
            _ => 0,
        };
        let port = port.get("port").and_then(Value::as_u64)?;
        Some(Self { ip: text("ip").to_owned(), low: protocol << 16 | port })
    }

    fn conflicts(&self, used: u64, mirror: &Mirror) -> bool {
        if used & 0xFFFF_FFFF != self.low {
            return false;
        }
        let ip = u32::try_from(used >> 32).unwrap_or(0);
        ip == 0 || self.ip == "0.0.0.0" || mirror.entry(dictionary::HOST_IPS, ip) == self.ip
    }
}

fn fits(wanted: &[Wanted], mirror: &Mirror, slot: usize) -> bool {
    let used = mirror.list(column::HOST_PORTS, slot);
    !used.iter().any(|used| wanted.iter().any(|wanted| wanted.conflicts(*used, mirror)))
}

/// The plugin; it has no arguments.
#[derive(Debug, Default)]
pub struct NodePorts {
    mirror: Mirror,
    /// The slots that have any host port in use. There are usually few, and only they need to be checked.
    users: Vec<u64>,
    classes: HashMap<u32, Vec<Wanted>>,
}

impl BatchPlugin for NodePorts {
    fn new(_args: &[u8]) -> Result<Self, String> {
        Ok(Self::default())
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        if delta.full {
            self.users.clear();
        }
        let rows = self.mirror.apply(delta);
        self.users.resize(self.mirror.live().len(), 0);
        for slot in rows {
            let slot = slot as usize;
            set_bit(&mut self.users, slot, !self.mirror.list(column::HOST_PORTS, slot).is_empty());
        }
        Synced::rows(self.mirror.checksum())
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let ports = pod.pointer("/computed/hostPorts").and_then(Value::as_array);
        let wanted: Vec<Wanted> = ports.into_iter().flatten().filter_map(Wanted::read).collect();
        if wanted.is_empty() {
            self.classes.remove(&class);
            return Ok(Prepared::skip());
        }
        self.classes.insert(class, wanted);
        Ok(Prepared { skip_score: true, ..Prepared::default() })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let Some(wanted) = self.classes.get(&class) else { return Vec::new() };
        if !rows.is_empty() {
            return Asked::new(rows, self.mirror.slots()).mask(|slot| fits(wanted, &self.mirror, slot));
        }
        let mut mask = self.mirror.live().to_vec();
        each_bit(&self.users, |slot| {
            if !fits(wanted, &self.mirror, slot) {
                set_bit(&mut mask, slot, false);
            }
        });
        mask
    }

    fn overlay(&mut self, class: u32, delta: Delta) -> Vec<u64> {
        let Some(wanted) = self.classes.get(&class) else { return Vec::new() };
        self.mirror.overlay(delta, |mirror, slot| mirror.is_live(slot) && fits(wanted, mirror, slot))
    }

    fn explain(&mut self, _class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        for _ in rows {
            explanation.because(Reason::new("node(s) didn't have free ports for the requested pod ports"));
            explanation.end_row();
        }
        explanation
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    fn fits(ip: &str, protocol: &str, port: u16) -> Vec<bool> {
        // 80/TCP everywhere; 80/TCP on 10.0.0.1; 80/UDP everywhere; nothing.
        let cells: [&[u64]; 4] = [&[80], &[1 << 32 | 80], &[1 << 16 | 80], &[]];
        let nodes = Nodes::new(4)
            .dictionary(dictionary::HOST_IPS, &["0.0.0.0", "10.0.0.1"])
            .lists(column::HOST_PORTS, &cells);
        let pod = json!({"computed": {"hostPorts": [{"ip": ip, "protocol": protocol, "port": port}]}});
        let mut bench: Bench<NodePorts> = Bench::new(&json!({}), nodes, &pod).unwrap();
        bench.fits(4)
    }

    #[test]
    fn address_protocol_and_port_make_a_conflict() {
        assert_eq!(fits("0.0.0.0", "TCP", 80), [false, false, true, true]);
        assert_eq!(fits("10.0.0.1", "TCP", 80), [false, false, true, true]);
        assert_eq!(fits("10.0.0.2", "TCP", 80), [false, true, true, true]);
        assert_eq!(fits("0.0.0.0", "UDP", 80), [true, true, false, true]);
        assert_eq!(fits("0.0.0.0", "TCP", 81), [true; 4]);
    }

    #[test]
    fn pods_without_host_ports_are_skipped() {
        let bench: Bench<NodePorts> = Bench::new(&json!({}), Nodes::new(1), &json!({})).unwrap();
        assert!(bench.prepared.skip_filter && bench.prepared.skip_score);
    }
}
