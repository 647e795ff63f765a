//! The plugin's logic, which can be tested natively.

use orlop_sdk::scheduler::{Asked, BatchPlugin, Delta, Mirror, Prepared, Synced, column};
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::Value;
use std::collections::HashMap;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
struct Args {
    cpu_weight: u32,
    memory_weight: u32,
    /// The least that an unmeasured pod is assumed to use, in percent of the node.
    min_pod_percent: u32,
}

impl Default for Args {
    fn default() -> Self {
        Self { cpu_weight: 1, memory_weight: 1, min_pod_percent: 2 }
    }
}

impl Args {
    fn check(self) -> Result<Self, String> {
        let values = [
            ("cpuWeight", self.cpu_weight),
            ("memoryWeight", self.memory_weight),
            ("minPodPercent", self.min_pod_percent),
        ];
        if let Some((name, value)) = values.into_iter().find(|(_, value)| *value > 100) {
            return Err(format!("{name}: Invalid value: {value}: not in valid range [0, 100]"));
        }
        if self.cpu_weight == 0 && self.memory_weight == 0 {
            return Err("cpuWeight and memoryWeight cannot both be zero".to_owned());
        }
        Ok(self)
    }
}

/// The columns of one resource, and the pod's request for it.
struct Resource<'a> {
    allocatable: &'a [i64],
    measured: &'a [i64],
    unmeasured: &'a [i64],
    request: i64,
    weight: f64,
}

fn cell(cells: &[i64], slot: usize) -> f64 {
    cells.get(slot).map_or(0.0, |value| *value as f64)
}

impl Resource<'_> {
    /// Returns the expected usage with the pod, as a fraction of the node. The unmeasured pods add at least `floor`.
    fn load(&self, slot: usize, floor: Option<f64>) -> f64 {
        let allocatable = cell(self.allocatable, slot);
        if allocatable <= 0.0 {
            return 1.0;
        }
        let requested = (cell(self.unmeasured, slot) + self.request as f64) / allocatable;
        let added = floor.map_or(requested, |floor| requested.max(floor));
        (cell(self.measured, slot) / allocatable + added).max(0.0)
    }
}

/// The plugin.
#[derive(Debug)]
pub struct NodeLoad {
    args: Args,
    mirror: Mirror,
    /// The CPU and memory requests of each class.
    classes: HashMap<u32, (i64, i64)>,
}

impl BatchPlugin for NodeLoad {
    fn new(args: &[u8]) -> Result<Self, String> {
        let args = orlop_sdk::parse_config::<Args>(args)?.check()?;
        Ok(Self { args, mirror: Mirror::default(), classes: HashMap::new() })
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        self.mirror.apply(delta);
        Synced::rows(self.mirror.checksum())
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let request = |resource: &str| pod["computed"]["nonZeroRequests"][resource].as_i64().unwrap_or(0);
        self.classes.insert(class, (request("cpu"), request("memory")));
        Ok(Prepared { skip_filter: true, skip_placing: true, ..Prepared::default() })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn score(&mut self, class: u32, rows: &[u32]) -> Vec<u8> {
        let Self { args, mirror, classes } = self;
        let (cpu, memory) = classes.get(&class).copied().unwrap_or_default();
        let weights = f64::from(args.cpu_weight + args.memory_weight);
        let resources = [
            Resource {
                allocatable: mirror.s64(column::ALLOCATABLE_CPU),
                measured: mirror.s64(column::USAGE_CPU),
                unmeasured: mirror.s64(column::UNMEASURED_CPU),
                request: cpu,
                weight: f64::from(args.cpu_weight) / weights,
            },
            Resource {
                allocatable: mirror.s64(column::ALLOCATABLE_MEMORY),
                measured: mirror.s64(column::USAGE_MEMORY),
                unmeasured: mirror.s64(column::UNMEASURED_MEMORY),
                request: memory,
                weight: f64::from(args.memory_weight) / weights,
            },
        ];
        let (known, unmeasured) = (mirror.u32(column::USAGE_KNOWN), mirror.s64(column::UNMEASURED_PODS));
        let per_pod = f64::from(args.min_pod_percent) / 100.0;
        Asked::new(rows, mirror.slots()).map(|slot| {
            if known.get(slot) != Some(&1) {
                return 0;
            }
            // The count is 0 or less while the host evaluates moving pods away from the node.
            let pods = cell(unmeasured, slot) + 1.0;
            let floor = (pods > 0.0).then_some(pods * per_pod);
            // The root mean square, so that a saturated resource is not offset by an idle one.
            let square = |resource: &Resource<'_>| {
                let load = resource.load(slot, floor);
                resource.weight * load * load
            };
            let load = resources.iter().map(square).sum::<f64>().sqrt();
            (100.5 - 100.0 * load).clamp(0.0, 100.0) as u8
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::testing::{Bench, Nodes};
    use orlop_sdk::serde_json::json;

    /// Scores nodes of 1000 units of each resource for a pod that requests 100.
    fn scores(measured: &[i64], unmeasured: &[i64], pods: &[i64]) -> Vec<u8> {
        let count = measured.len();
        let mut nodes = Nodes::new(count as u32).u32(column::USAGE_KNOWN, &vec![1; count]);
        for (columns, cells) in [
            ([column::ALLOCATABLE_CPU, column::ALLOCATABLE_MEMORY], &vec![1000; count][..]),
            ([column::USAGE_CPU, column::USAGE_MEMORY], measured),
            ([column::UNMEASURED_CPU, column::UNMEASURED_MEMORY], unmeasured),
        ] {
            nodes = nodes.s64(columns[0], cells).s64(columns[1], cells);
        }
        let pod = json!({"computed": {"nonZeroRequests": {"cpu": 100, "memory": 100}}});
        let nodes = nodes.s64(column::UNMEASURED_PODS, pods);
        Bench::<NodeLoad>::new(&json!({}), nodes, &pod).unwrap().plugin.score(1, &[])
    }

    #[test]
    fn a_pod_that_may_move_is_not_counted_twice_on_its_node() {
        assert_eq!(scores(&[400, 400], &[-100, 0], &[-1, 0]), [60, 50]);
    }

    #[test]
    fn extreme_values_stay_in_range() {
        assert_eq!(scores(&[i64::MAX, 0, 0], &[i64::MAX, i64::MIN, 0], &[0, -5, i64::MAX]), [0, 100, 0]);
    }

    #[test]
    fn invalid_arguments_are_named() {
        let error = |args: Value| NodeLoad::new(args.to_string().as_bytes()).unwrap_err();
        assert!(error(json!({"minPodPercent": 101})).starts_with("minPodPercent: Invalid value: 101"));
        assert!(error(json!({"cpuWeight": 0, "memoryWeight": 0})).contains("cannot both be zero"));
        assert!(error(json!({"cpu": 1})).contains("unknown field `cpu`"));
    }
}
