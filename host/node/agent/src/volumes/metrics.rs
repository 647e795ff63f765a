//! The kubelet's metrics of volumes.

use super::kind;
use super::mounted::Mounted;
use crate::histogram::Histogram;
use crate::pod::handle::PodSnapshot;
use orlop_telemetry::metrics::Exposition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

const BUCKETS: &[f64] = &[0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];

/// The operation, whether it succeeded, and the plugin.
type SeriesKey = (&'static str, bool, Option<&'static str>);

static OPERATIONS: Mutex<BTreeMap<SeriesKey, Histogram>> = Mutex::new(BTreeMap::new());

/// The plugin of a claim is not known until it has been set up.
fn plugin_name(plugin: Option<&str>) -> String {
    plugin.map_or_else(|| "N/A".to_owned(), |plugin| format!("kubernetes.io/{plugin}"))
}

pub(super) fn observe(
    operation: &'static str,
    plugin: Option<&'static str>,
    succeeded: bool,
    took: Duration,
) {
    OPERATIONS
        .lock()
        .entry((operation, succeeded, plugin))
        .or_insert_with(|| Histogram::new(BUCKETS))
        .observe(took);
}

/// Adds `storage_operation_duration_seconds` and `volume_manager_total_volumes`.
pub(crate) fn add(out: &mut Exposition, pods: &[PodSnapshot]) {
    for (&(operation, succeeded, plugin), histogram) in OPERATIONS.lock().iter() {
        let labels = [
            ("migrated", "false"),
            ("operation_name", operation),
            ("status", if succeeded { "success" } else { "fail-unknown" }),
            ("volume_plugin", &plugin_name(plugin)),
        ];
        histogram.expose(out, "storage_operation_duration_seconds", &labels);
    }
    let mut counts: BTreeMap<Option<&str>, [usize; 2]> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !pod.is_finished) {
        let Mounted { plugins, .. } = pod.mounted.as_ref();
        for volume in super::used(&pod.pod) {
            let mounted = plugins.get(&volume.name).copied();
            let [desired, actual] = counts.entry(mounted.or_else(|| kind::plugin(volume))).or_default();
            *desired += 1;
            *actual += usize::from(mounted.is_some());
        }
    }
    for (plugin, counts) in counts {
        for (state, count) in ["desired_state_of_world", "actual_state_of_world"].into_iter().zip(counts) {
            out.gauge(
                "volume_manager_total_volumes",
                "",
                &[("plugin_name", &plugin_name(plugin)), ("state", state)],
                count,
            );
        }
    }
}
