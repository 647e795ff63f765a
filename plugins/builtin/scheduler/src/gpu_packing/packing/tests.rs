use super::*;
use orlop_sdk::scheduler::testing::Nodes;
use orlop_sdk::scheduler::{dictionary, test_bit};

fn pod(cpu: i64, gpus: i64, labels: Value) -> Value {
    json!({ "metadata": { "labels": labels }, "computed": { "requests": { "cpu": cpu * 1000, "nvidia.com/gpu": gpus } } })
}

fn fraction(text: &str) -> Value {
    pod(1, 0, json!({ "orlop.dev/gpu-fraction": text }))
}

fn on_device(text: &str, device: &str) -> Value {
    pod(1, 0, json!({ "orlop.dev/gpu-fraction": text, DEVICE_LABEL: device }))
}

/// Nodes with 32 CPUs and no free memory, and the plugin that watches them.
struct Lab {
    plugin: GpuPacking,
    /// The GPUs and the pods of each node.
    nodes: Vec<(i64, Vec<Value>)>,
    entries: Vec<String>,
}

impl Lab {
    fn new(strategy: &str, nodes: Vec<(i64, Vec<Value>)>) -> Self {
        let plugin = GpuPacking::new(json!({ "strategy": strategy }).to_string().as_bytes()).unwrap();
        let mut lab = Self { plugin, nodes, entries: Vec::new() };
        lab.sync(true);
        lab
    }

    fn delta(&mut self) -> Delta {
        let mut cells: Vec<Vec<u64>> = Vec::new();
        for (_, pods) in &self.nodes {
            let entry = |pod: &Value| {
                let known = self.entries.iter().position(|entry| is_text_of(entry, pod));
                known.unwrap_or_else(|| {
                    self.entries.push(pod.to_string());
                    self.entries.len() - 1
                }) as u64
            };
            let mut cell: Vec<u64> = pods.iter().map(entry).collect();
            cell.sort_unstable();
            cells.push(cell);
        }
        let requested = |resource: &str| -> Vec<i64> {
            let of = |pod: &Value| pod["computed"]["requests"][resource].as_i64().unwrap();
            self.nodes.iter().map(|(_, pods)| pods.iter().map(of).sum()).collect()
        };
        let gpus: Vec<i64> = self.nodes.iter().map(|(gpus, _)| *gpus).collect();
        Nodes::new(u32::try_from(gpus.len()).unwrap())
            .s64(column::ALLOCATABLE_CPU, &vec![32_000; gpus.len()])
            .s64(column::REQUESTED_CPU, &requested("cpu"))
            .extended("nvidia.com/gpu", &gpus, &requested("nvidia.com/gpu"))
            .lists(column::PODS, &cells.iter().map(Vec::as_slice).collect::<Vec<_>>())
            .dictionary(dictionary::PODS, &self.entries.iter().map(String::as_str).collect::<Vec<_>>())
            .delta()
    }

    fn sync(&mut self, full: bool) {
        let delta = Delta { full, ..self.delta() };
        self.plugin.sync(delta);
    }

    fn fits(&mut self, pod: &Value) -> Vec<bool> {
        self.plugin.prepare(1, pod).unwrap();
        let mask = self.plugin.filter(1, &[]);
        (0..self.nodes.len()).map(|slot| test_bit(&mask, slot)).collect()
    }

    fn best(&mut self, pod: &Value) -> Vec<usize> {
        self.plugin.prepare(1, pod).unwrap();
        let (feasible, raw) = (self.plugin.filter(1, &[]), self.plugin.score_raw(1, &[]));
        let scores = self.plugin.normalize(1, &feasible, &raw);
        (0..scores.len()).filter(|slot| scores[*slot] == 100).collect()
    }

    /// Places a pod on the first node as the host would, and returns its device. Its label does not appear.
    fn place(&mut self, number: u64, pod: Value) -> String {
        self.nodes[0].1.push(pod.clone());
        self.sync(false);
        let placement = Placement { pod: number, fields: pod, ..Placement::default() };
        self.plugin.reserve(placement.clone()).unwrap();
        let (verdict, writes) = self.plugin.pre_bind(placement.clone());
        assert_eq!(verdict, Verdict::Allow);
        self.plugin.post_bind(placement);
        writes[0].body["metadata"]["labels"][DEVICE_LABEL].as_str().unwrap().to_owned()
    }
}

fn is_text_of(text: &str, value: &Value) -> bool {
    orlop_sdk::serde_json::from_str::<Value>(text).unwrap() == *value
}

#[test]
fn a_fraction_needs_one_device_with_enough_capacity() {
    let split = (2, vec![on_device("0.6", "0"), on_device("0.6", "1")]);
    let mut lab = Lab::new("BestFit", vec![split, (2, vec![pod(1, 1, json!({}))]), (0, vec![])]);
    assert_eq!(lab.fits(&fraction("0.5")), [false, true, false]);
    assert_eq!(lab.fits(&fraction("0.4")), [true, true, false]);
}

#[test]
fn a_shared_device_is_not_available_as_a_whole_gpu() {
    let mut lab = Lab::new("BestFit", vec![(2, vec![on_device("0.1", "1")]), (2, vec![])]);
    assert_eq!(lab.fits(&pod(1, 2, json!({}))), [false, true]);
    assert_eq!(lab.fits(&pod(1, 1, json!({}))), [true, true]);
}

#[test]
fn a_fraction_without_a_valid_device_still_takes_capacity() {
    let mut lab = Lab::new("BestFit", vec![(1, vec![fraction("0.7")]), (1, vec![on_device("0.7", "9")])]);
    assert_eq!(lab.fits(&fraction("0.4")), [false, false]);
    assert_eq!(lab.fits(&fraction("0.3")), [true, true]);
}

#[test]
fn devices_are_not_overcommitted_while_labels_lag() {
    let mut lab = Lab::new("BestFit", vec![(2, vec![])]);
    assert_eq!(lab.place(1, fraction("0.4")), "1");
    assert_eq!(lab.place(2, fraction("0.4")), "1");
    assert_eq!(lab.place(3, fraction("0.6")), "0");
    // Packed again from the start, these three would leave 0.6 of a device.
    assert_eq!(lab.fits(&fraction("0.5")), [false]);
    lab.sync(true);
    assert_eq!(lab.fits(&fraction("0.5")), [false], "reservations survive a full sync");
    lab.nodes[0].1 = vec![on_device("0.4", "1"), on_device("0.4", "1"), on_device("0.6", "0")];
    lab.sync(false);
    assert_eq!(lab.place(4, fraction("0.4")), "0");
    assert_eq!((lab.fits(&fraction("0.2")), lab.fits(&fraction("0.21"))), (vec![true], vec![false]));
}

#[test]
fn the_learned_demand_does_not_depend_on_when_labels_appear() {
    let mut prompt = Lab::new("LeastFragmentation", vec![(16, vec![])]);
    let mut lagging = Lab::new("LeastFragmentation", vec![(16, vec![])]);

    for number in 0..20 {
        let size = ["0.3", "0.6", "0.25"][number % 3];
        let device = prompt.place(number as u64, fraction(size));
        prompt.nodes[0].1[number] = on_device(size, &device);
        prompt.sync(false);
        lagging.place(number as u64, fraction(size));

        assert_eq!(prompt.plugin.demand, lagging.plugin.demand, "after pod {number}");
    }
}

#[test]
fn a_device_that_the_owner_put_in_the_label_is_replaced() {
    let mut lab = Lab::new("BestFit", vec![(2, vec![on_device("0.8", "0")])]);
    assert_eq!(lab.place(1, on_device("0.8", "0")), "1");
    assert_eq!(lab.fits(&fraction("0.3")), [false]);
}

#[test]
fn preemption_sees_the_device_that_a_victim_frees() {
    let mut lab = Lab::new("BestFit", vec![(1, vec![on_device("0.8", "0")])]);
    assert_eq!(lab.fits(&fraction("0.5")), [false]);
    lab.nodes[0].1.clear();
    let without = Delta { full: false, ..lab.delta() };
    assert_eq!(lab.plugin.overlay(1, without), [1]);
    assert_eq!(lab.fits(&fraction("0.5")), [false]);
}

#[test]
fn a_pod_goes_where_it_strands_the_least() {
    // Pods typically take one GPU and 8 CPUs. Both nodes have two GPUs left, the first with 16 CPUs and the second with 24.
    let typical = pod(8, 1, json!({}));
    let nodes = vec![(4, vec![typical.clone(), typical.clone()]), (3, vec![typical])];
    let without_gpu = pod(8, 0, json!({}));
    assert_eq!(Lab::new("LeastFragmentation", nodes.clone()).best(&without_gpu), [1]);
    assert_eq!(Lab::new("BestFit", nodes).best(&without_gpu), [0], "best fit strands a GPU");
}

#[test]
fn a_pod_without_gpus_prefers_nodes_without_gpus_and_ties_among_them() {
    for strategy in ["LeastFragmentation", "BestFit"] {
        let mut lab = Lab::new(strategy, vec![(0, vec![pod(4, 0, json!({}))]), (2, vec![]), (0, vec![])]);
        assert_eq!(lab.best(&pod(1, 0, json!({}))), [0, 2], "{strategy}");
    }
}

#[test]
fn invalid_requests_and_arguments_are_explained() {
    let mut lab = Lab::new("BestFit", vec![(1, vec![])]);
    let mut reason = |pod: Value| lab.plugin.prepare(1, &pod).unwrap().rejected.unwrap().text;
    assert!(reason(fraction("50")).contains("from 0.001 to 0.999"));
    assert!(
        reason(pod(1, 1, json!({ "orlop.dev/gpu-fraction": "0.5" })))
            .contains("cannot also request whole GPUs")
    );
    assert!(GpuPacking::new(br#"{"strategy": "Tight"}"#).err().unwrap().contains("BestFit"));
}
