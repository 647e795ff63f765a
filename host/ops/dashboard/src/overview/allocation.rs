//! The allocatable resources of each node, and the requests and limits of its pods, as in `kubectl describe node`.

use super::counter::Counters;
use crate::views::PodResources;
use crate::{Options, UserRequest};
use bytes::Bytes;
use orlop_apimachinery::Object;
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_apimachinery::resources::{self, ResourceList};
use orlop_client::Delta;
use orlop_responses::overview::{Allocation, NodeAllocation};
use orlop_types::resources::{NODES, PODS};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The label with which a pod requests a part of a GPU from the GpuPacking plugin. It is summed like a resource.
const GPU_FRACTION: &str = "orlop.dev/gpu-fraction";

/// Amounts in billionths, by field and resource name. Integers make a subtraction undo an addition exactly.
#[derive(Default)]
struct Sums(BTreeMap<&'static str, BTreeMap<String, i128>>);

impl Sums {
    fn add(&mut self, share: &Share, sign: i128) {
        for (field, list) in &share.fields {
            let sums = self.0.entry(field).or_default();
            for (name, amount) in list {
                let sum = sums.entry(name.clone()).or_default();
                *sum = sum.wrapping_add(amount.nanos().wrapping_mul(sign));
            }
            sums.retain(|_, sum| *sum != 0);
        }
        self.0.retain(|_, sums| !sums.is_empty());
    }

    /// Returns one field, in cores, bytes and units.
    fn amounts(&self, field: &str) -> BTreeMap<String, f64> {
        self.0.get(field).into_iter().flatten().map(|(name, sum)| (name.clone(), *sum as f64 / 1e9)).collect()
    }
}

/// What one object adds to the sums of a node.
struct Share {
    node: String,
    fields: Vec<(&'static str, ResourceList)>,
}

#[derive(Default)]
struct Ledger {
    total: Sums,
    nodes: BTreeMap<String, Sums>,
}

impl Ledger {
    fn add(&mut self, share: &Share, sign: i128) {
        self.total.add(share, sign);
        let sums = self.nodes.entry(share.node.clone()).or_default();
        sums.add(share, sign);
        if sums.0.is_empty() {
            self.nodes.remove(&share.node);
        }
    }
}

/// What counts of an object: a JSON text, and one string from its metadata. Most watch events change neither, so the
/// text is cut out of the object without parsing it.
type Input<'a> = Option<(Bytes, &'a str)>;

/// Applies a change. The input is parsed only if it has changed.
fn count<T: DeserializeOwned>(
    ledger: &Mutex<Ledger>,
    delta: &Delta,
    input: fn(&Object) -> Input<'_>,
    share: fn(T, &str) -> Option<Share>,
) {
    let inputs = [&delta.old, &delta.new].map(|state| state.as_deref().and_then(input));
    if inputs[0] == inputs[1] {
        return;
    }

    let parse = |(json, text): (Bytes, &str)| match serde_json::from_slice(&json) {
        Ok(parsed) => share(parsed, text),
        Err(error) => {
            let object = delta.latest()?;
            tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "cannot count an object's resources");
            None
        }
    };
    let [old, new] = inputs.map(|input| input.and_then(parse));

    let mut ledger = ledger.lock();
    for (share, sign) in [(old, -1), (new, 1)] {
        if let Some(share) = share {
            ledger.add(&share, sign);
        }
    }
}

fn count_node(ledger: &Mutex<Ledger>, delta: &Delta) {
    let share = |allocatable: ResourceList, name: &str| {
        Some(Share { node: name.to_owned(), fields: vec![("allocatable", allocatable)] })
    };
    count(ledger, delta, |node| Some((node.written("status.allocatable")?, node.name())), share);
}

/// A pod counts from its binding until it has finished or is gone.
fn count_pod(ledger: &Mutex<Ledger>, delta: &Delta) {
    fn input(pod: &Object) -> Input<'_> {
        match pod.written("status.phase").as_deref() {
            Some(b"\"Succeeded\"" | b"\"Failed\"") => None,
            _ => Some((pod.part("spec")?, pod.label(GPU_FRACTION).unwrap_or_default())),
        }
    }
    let share = |spec: PodResources, fraction: &str| {
        if spec.node_name.is_empty() {
            return None;
        }

        let mut requests = spec.requests();
        requests.insert(resources::PODS.to_owned(), Quantity::new(1, Format::DecimalSi));
        let fraction = Quantity::parse(fraction).ok().filter(|_| fraction.starts_with("0."));
        requests.extend(
            fraction.filter(|part| part.approximate() < 1.0).map(|part| (GPU_FRACTION.to_owned(), part)),
        );
        Some(Share { fields: vec![("requests", requests), ("limits", spec.limits())], node: spec.node_name })
    };
    count(ledger, delta, input, share);
}

/// Renders the total, and the nodes in the comma-separated `names`. `*` selects all nodes.
fn shown(nodes: &Ledger, pods: Option<&Ledger>, names: &str) -> Allocation {
    let both = |node: &Sums, pods: Option<&Sums>| NodeAllocation {
        allocatable: node.amounts("allocatable"),
        requests: pods.map(|sums| sums.amounts("requests")).unwrap_or_default(),
        limits: pods.map(|sums| sums.amounts("limits")).unwrap_or_default(),
    };
    let one = |(name, sums): (&String, &Sums)| {
        (name.clone(), both(sums, pods.and_then(|pods| pods.nodes.get(name))))
    };

    let selected = match names {
        "*" => nodes.nodes.iter().map(one).collect(),
        _ => names.split(',').filter_map(|name| nodes.nodes.get_key_value(name)).map(one).collect(),
    };
    let total = both(&nodes.total, pods.map(|pods| &pods.total));
    Allocation { total, nodes: selected, sees_pods: pods.is_some() }
}

#[derive(Default)]
pub(super) struct Ledgers(Counters<Ledger>);

impl Ledgers {
    /// Returns the sums, or `None` while they are being counted. They have no nodes unless the user can list nodes, and
    /// no requests or limits unless the user can also list the pods of all namespaces.
    pub(super) async fn answer(
        &self,
        user_request: &UserRequest<'_>,
        options: &Options,
        deadline: Instant,
    ) -> Option<Allocation> {
        if !user_request.may_list(&NODES, "").await {
            return Some(shown(&Ledger::default(), None, ""));
        }
        let sees_pods = user_request.may_list(&PODS, "").await;
        let nodes = self.0.get(&NODES, (user_request, options), count_node);
        let pods = sees_pods.then(|| self.0.get(&PODS, (user_request, options), count_pod));

        let nodes = nodes.counted(deadline).await?;
        let pods = match &pods {
            Some(pods) => Some(pods.counted(deadline).await?),
            None => None,
        };
        Some(shown(&nodes.lock(), pods.map(Mutex::lock).as_deref(), user_request.text("nodes")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn delta(old: Option<&Value>, new: Option<&Value>) -> Delta {
        let object = |value| Arc::new(Object::from_value(value).unwrap());
        Delta { old: old.map(object), new: new.map(object) }
    }

    fn pod(node: &str, cpu: &str, phase: &str) -> Value {
        let resources =
            json!({"requests": {"cpu": cpu, "nvidia.com/gpu": "2"}, "limits": {"nvidia.com/gpu": "2"}});
        let spec = json!({"nodeName": node, "containers": [{"resources": resources}]});
        json!({"metadata": {"name": "p"}, "spec": spec, "status": {"phase": phase}})
    }

    #[test]
    fn a_gpu_fraction_follows_its_label() {
        let (pods, mut before) = (Mutex::<Ledger>::default(), None);
        for (label, wanted) in
            [("0.25", Some(250_000_000)), ("0.5", Some(500_000_000)), ("0.5k", None), ("x", None)]
        {
            let mut now = pod("a", "1", "Running");
            now["metadata"]["labels"] = json!({GPU_FRACTION: label});
            count_pod(&pods, &delta(before.as_ref(), Some(&now)));
            assert_eq!(pods.lock().total.0["requests"].get(GPU_FRACTION).copied(), wanted, "{label}");
            before = Some(now);
        }
    }

    #[test]
    fn a_pod_counts_from_its_binding_until_it_finishes() {
        let (nodes, pods) = (Mutex::default(), Mutex::default());
        for name in ["a", "b"] {
            let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "4"}}});
            count_node(&nodes, &delta(None, Some(&node)));
        }
        let requests =
            || json!(shown(&nodes.lock(), Some(&pods.lock()), "a"))["nodes"]["a"]["requests"].take();
        let of = |cpu: f64| json!({"cpu": cpu, "nvidia.com/gpu": 2.0, "pods": 1.0});
        let mut before = None;
        for (now, wanted) in [
            (pod("", "100m", "Pending"), Value::Null),
            (pod("a", "100m", "Pending"), of(0.1)),
            (pod("a", "100m", "Running"), of(0.1)),
            (pod("a", "300m", "Running"), of(0.3)),
            (pod("a", "300m", "Succeeded"), Value::Null),
        ] {
            count_pod(&pods, &delta(before.as_ref(), Some(&now)));
            assert_eq!(requests(), wanted, "{now}");
            before = Some(now);
        }
        count_pod(&pods, &delta(before.as_ref(), None));
        assert!(pods.lock().nodes.is_empty() && pods.lock().total.0.is_empty());

        count_pod(&pods, &delta(None, Some(&pod("b", "1", "Running"))));
        let all = json!(shown(&nodes.lock(), Some(&pods.lock()), "*"));
        let limits = json!({"nvidia.com/gpu": 2.0});
        assert_eq!(all["total"], json!({"allocatable": {"cpu": 8.0}, "requests": of(1.0), "limits": limits}));
        assert_eq!(all["nodes"]["b"]["requests"], of(1.0));
        assert_eq!(
            json!(shown(&nodes.lock(), None, "b,gone"))["nodes"],
            json!({"b": {"allocatable": {"cpu": 4.0}}})
        );
    }
}
