use crate::api::AllocationResult;
use crate::extended::ExtendedClaim;
use crate::{Allocator, Classes, Inventory, NodeRef, Unsatisfied};
use orlop_apimachinery::patch::merge_patch;
use serde_json::{Value, from_value, json};

/// One node, and the class `any`.
struct Cluster {
    inventory: Inventory,
    classes: Classes,
}

fn with(mut value: Value, more: &Value) -> Value {
    merge_patch(&mut value, more);
    value
}

fn request(name: &str, more: &Value) -> Value {
    json!({"name": name, "exactly": with(json!({"deviceClassName": "any"}), more)})
}

fn one(more: &Value) -> Value {
    json!({"requests": [request("r", more)]})
}

impl Cluster {
    /// Publishes these devices as `d0`, `d1` and so on.
    fn new(devices: impl IntoIterator<Item = Value>) -> Self {
        let mut this = Self { inventory: Inventory::default(), classes: Classes::default() };
        let class = json!({"spec": {"extendedResourceName": "x.io/gpu", "config": [{"opaque": "class"}]}});
        this.classes.set("any", from_value(class).unwrap());
        let named =
            devices.into_iter().enumerate().map(|(n, it)| with(it, &json!({"name": format!("d{n}")})));
        let counters = json!([{"name": "gpu", "counters": {"slices": {"value": "4"}}}]);
        this.publish("devices", &json!({"devices": named.collect::<Vec<_>>()}));
        this.publish("counters", &json!({"sharedCounters": counters}));
        this
    }

    fn publish(&mut self, slice: &str, more: &Value) {
        let spec = json!({"driver": "x.io", "nodeName": "n", "pool": {"name": "p", "resourceSliceCount": 2}});
        self.inventory.set_slice(slice, from_value(with(spec, more)).unwrap());
    }

    fn allocate(&mut self, devices: &Value) -> Result<AllocationResult, Unsatisfied> {
        let demand = self.classes.resolve(&json!({"devices": devices}).to_string()).unwrap();
        let allocator = Allocator::new(&self.inventory, NodeRef { name: "n", label: &|_| None }, false);
        let allocation = allocator.allocate(&[&demand], &mut 100_000)?.allocation(0, "n", "seed");
        self.inventory.hold(&"claim".into(), &allocation, false);
        Ok(allocation)
    }

    /// Allocates a claim, and returns its devices or the reason why it has none.
    fn take(&mut self, devices: &Value) -> String {
        let names =
            |it: AllocationResult| it.devices.results.into_iter().map(|it| it.device).collect::<Vec<_>>();
        self.allocate(devices).map_or_else(|reason| reason.to_string(), |it| names(it).join(" "))
    }
}

fn on_numa(nodes: impl IntoIterator<Item = i32>) -> Cluster {
    Cluster::new(nodes.into_iter().map(|numa| json!({"attributes": {"numa": {"int": numa}}})))
}

#[test]
fn constraints_make_the_search_backtrack() {
    let pair = |kind: &str| with(one(&json!({"count": 2})), &json!({"constraints": [{kind: "x.io/numa"}]}));
    let mut cluster = on_numa([0, 1, 1, 2]);
    assert_eq!(cluster.take(&pair("matchAttribute")), "d1 d2");
    assert_eq!(
        cluster.take(&pair("matchAttribute")),
        "the free devices do not satisfy the constraint on x.io/numa"
    );
    assert_eq!(on_numa([0, 0, 1]).take(&pair("distinctAttribute")), "d0 d2");
}

#[test]
fn a_prioritized_list_falls_back_and_keeps_only_the_chosen_configuration() {
    let listed = [("big", 2), ("small", 1)]
        .map(|(name, n)| json!({"name": name, "deviceClassName": "any", "count": n}));
    let config = ["r/big", "r/small"].map(|name| json!({"requests": [name], "opaque": name}));
    let claim = json!({"requests": [{"name": "r", "firstAvailable": listed}], "config": config});
    let mut cluster = on_numa([0; 3]);
    assert_eq!(cluster.take(&claim), "d0 d1");
    let expected = json!({
        "devices": {
            "results": [{"request": "r/small", "driver": "x.io", "pool": "p", "device": "d2"}],
            "config": [
                {"source": "FromClass", "requests": ["r/small"], "opaque": "class"},
                {"source": "FromClaim", "requests": ["r/small"], "opaque": "r/small"},
            ],
        },
        "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]}]},
    });
    assert_eq!(json!(cluster.allocate(&claim).unwrap()), expected);
}

#[test]
fn an_alternative_that_leaves_no_room_in_the_claim_is_skipped() {
    let listed = [("big", 30), ("small", 1)]
        .map(|(name, n)| json!({"name": name, "deviceClassName": "any", "count": n}));
    let claim =
        json!({"requests": [{"name": "a", "firstAvailable": listed}, request("b", &json!({"count": 3}))]});
    assert_eq!(on_numa([0; 64]).take(&claim), "d0 d1 d2 d3");
}

#[test]
fn all_devices_are_needed_together_and_admin_access_holds_none() {
    let mut cluster = on_numa([0; 2]);
    assert_eq!(cluster.take(&one(&json!({}))), "d0");
    assert_eq!(
        cluster.take(&one(&json!({"allocationMode": "All"}))),
        "request r: matching devices are in use"
    );
    assert_eq!(cluster.take(&one(&json!({"allocationMode": "All", "adminAccess": true}))), "d0 d1");
    assert_eq!(cluster.take(&one(&json!({}))), "d1");
}

#[test]
fn partitions_share_the_counters_of_their_gpu() {
    let partition =
        |n| json!({"consumesCounters": [{"counterSet": "gpu", "counters": {"slices": {"value": n}}}]});
    let mut cluster = Cluster::new(["4", "2", "1", "2", "1"].map(partition));
    assert_eq!(cluster.take(&one(&json!({"count": 2}))), "d1 d2");
    assert_eq!(cluster.take(&one(&json!({}))), "d4");
    assert_eq!(cluster.take(&one(&json!({}))), "request r: matching devices are in use");
}

#[test]
fn shares_are_rounded_by_the_policy_and_add_up() {
    let device = |policy| json!({"allowMultipleAllocations": true, "capacity": {"m": {"value": "10Gi", "requestPolicy": policy}}});
    let share = |amount: &str| json!({"capacity": {"requests": {"m": amount}}});
    let range = json!({"default": "2Gi", "validRange": {"min": "2Gi", "max": "6Gi", "step": "2Gi"}});
    for policy in [range, json!({"default": "2Gi", "validValues": ["2Gi", "4Gi", "6Gi"]})] {
        let mut cluster = Cluster::new([device(policy)]);
        let both = json!({"requests": [request("a", &share("3Gi")), request("b", &json!({}))]});
        let results = cluster.allocate(&both).unwrap().devices.results;
        assert_eq!(
            json!([results[0].consumed_capacity["m"], results[1].consumed_capacity["m"]]),
            json!(["4Gi", "2Gi"])
        );
        assert_ne!(results[0].share_id, results[1].share_id);
        assert_eq!(cluster.take(&both), "too few devices are free for all requests together");
        assert!(cluster.take(&one(&share("5Gi"))).ends_with("too little capacity left"));
        assert!(cluster.take(&one(&share("7Gi"))).ends_with("do not offer the requested capacity"));
    }
    assert!(Cluster::new([device(Value::Null)]).allocate(&one(&share("-1Gi"))).is_err());
}

#[test]
fn taints_need_a_toleration() {
    let mut cluster =
        Cluster::new(["NoSchedule", "None"].map(|it| json!({"taints": [{"key": "k", "effect": it}]})));
    assert_eq!(cluster.take(&one(&json!({}))), "d1");
    assert!(cluster.take(&one(&json!({"count": 2}))).ends_with("untolerated taint"));
    assert_eq!(cluster.take(&one(&json!({"tolerations": [{"key": "k", "operator": "Exists"}]}))), "d0");
}

#[test]
fn a_pool_is_unusable_while_it_is_republished_and_keeps_its_holds() {
    let mut cluster = on_numa([0]);
    assert_eq!(cluster.take(&one(&json!({}))), "d0");
    let slice = |name| json!({"pool": {"generation": 1}, "devices": [{"name": name}]});
    cluster.publish("a", &slice("d0"));
    assert!(cluster.take(&one(&json!({}))).ends_with("it has 1 of 2 ResourceSlices"));
    cluster.publish("b", &slice("d0"));
    assert!(cluster.take(&one(&json!({}))).ends_with("duplicate device name d0"));
    cluster.publish("b", &slice("d1"));
    assert_eq!(cluster.take(&one(&json!({}))), "d1");
}

#[test]
fn a_search_with_too_many_combinations_ends() {
    let requests: Vec<_> = (0..17).map(|n| request(&format!("r{n}"), &json!({}))).collect();
    assert_eq!(on_numa(0..16).allocate(&json!({"requests": requests})), Err(Unsatisfied::Together));
    let claim = json!({"requests": requests, "constraints": [{"distinctAttribute": "x.io/numa"}]});
    assert_eq!(on_numa((0..16).chain(0..16)).allocate(&claim), Err(Unsatisfied::TooExpensive));
}

#[test]
fn init_containers_reuse_the_devices_of_later_containers() {
    let container =
        |name, gpus| json!({"name": name, "resources": {"requests": {"cpu": "1", "x.io/gpu": gpus}}});
    let sidecar = with(container("side", "1"), &json!({"restartPolicy": "Always"}));
    let spec =
        json!({"initContainers": [sidecar, container("init", "3")], "containers": [container("app", "2")]});
    let claim = ExtendedClaim::of(&json!({"spec": spec}), &on_numa([]).classes).unwrap();
    let [side, init, app] = ["container-0-request-1", "container-1-request-1", "container-2-request-1"];
    let mappings = [("side", side), ("app", app), ("init", app), ("init", init)];
    let expected = json!({"class": "any", "requests": {side: 1, init: 1, app: 2}, "mappings": mappings});
    assert_eq!(json!(claim.resources), json!({"x.io/gpu": expected}));
    assert_eq!(claim.spec(|_| false), None);
}

#[test]
fn another_node_cannot_replace_break_or_use_up_a_pool() {
    for (generation, count) in [(0, 1), (0, 2), (99, 1), (99, 5)] {
        let mut cluster = Cluster::new([json!({}), json!({})]);
        assert_eq!(cluster.take(&one(&json!({}))), "d0");

        let pool = json!({"generation": generation, "resourceSliceCount": count});
        cluster.publish("a", &json!({"nodeName": "other", "pool": pool, "devices": [{"name": "d1"}]}));
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["other"]}]});
        let elsewhere = json!({"nodeSelector": {"nodeSelectorTerms": [term]},
            "devices": {"results": [{"driver": "x.io", "pool": "p", "device": "d1"}]}});
        cluster.inventory.hold(&"elsewhere".into(), &from_value(elsewhere).unwrap(), false);

        assert_eq!(cluster.take(&one(&json!({}))), "d1");
        assert!(cluster.allocate(&one(&json!({}))).is_err());
    }
}

#[test]
fn a_pool_can_span_nodes() {
    let mut cluster = Cluster::new([json!({})]);
    cluster.publish("counters", &json!({"nodeName": "other", "devices": [{"name": "d1"}]}));
    assert_eq!(cluster.take(&one(&json!({}))), "d0");
}

#[test]
fn a_node_cannot_replace_break_or_use_up_a_pool_that_spans_other_nodes() {
    let counters = json!([{"name": "gpu", "counters": {"slices": {"value": "1"}}}]);
    let device = json!({"name": "d0", "consumesCounters": counters});

    for (generation, count) in [(0, 3), (0, 4), (99, 3)] {
        for content in [json!({"devices": [device]}), json!({"sharedCounters": counters}), json!({})] {
            let mut cluster = Cluster::new([]);
            let pool = json!({"pool": {"resourceSliceCount": 3}});
            cluster.publish("devices", &with(json!({"devices": [device]}), &pool));
            cluster.publish("counters", &with(json!({"sharedCounters": counters}), &pool));
            assert!(cluster.take(&one(&json!({}))).ends_with("it has 2 of 3 ResourceSlices"));
            cluster.publish("peer", &with(json!({"nodeName": "peer", "devices": [{"name": "d1"}]}), &pool));

            let pool = json!({"generation": generation, "resourceSliceCount": count});
            cluster.publish("a", &with(json!({"nodeName": "other", "pool": pool}), &content));
            assert_eq!(cluster.take(&one(&json!({}))), "d0");
            assert!(cluster.allocate(&one(&json!({}))).is_err());
        }
    }
}

#[test]
fn devices_can_consume_the_counters_of_another_publisher() {
    let device = json!({"consumesCounters": [{"counterSet": "gpu", "counters": {"slices": {"value": "3"}}}]});
    let mut cluster = Cluster::new([device.clone(), device]);
    let counters = json!([{"name": "gpu", "counters": {"slices": {"value": "4"}}}]);
    cluster.publish("counters", &json!({"nodeName": "other", "sharedCounters": counters}));

    assert_eq!(cluster.take(&one(&json!({}))), "d0");
    assert_eq!(cluster.take(&one(&json!({}))), "request r: matching devices are in use");
}

#[test]
fn a_node_cannot_offer_a_namesake_of_a_network_device() {
    let mut cluster = Cluster::new([json!({})]);
    let elsewhere = json!({"nodeName": null, "perDeviceNodeSelection": true, "pool": {"resourceSliceCount": 1},
        "devices": [{"name": "d0", "nodeName": "other"}]});
    cluster.publish("network", &elsewhere);
    assert!(cluster.take(&one(&json!({}))).ends_with("duplicate device name d0"));
}
