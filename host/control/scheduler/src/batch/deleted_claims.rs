//! Counts the devices of pods whose claims a new leader cannot read any more, from the stored status of their jobs.

use super::bound::Members;
use super::jobs::JobTable;
use super::resources::Resources;
use crate::devices::ByResource;
use crate::placement::Placer;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::Amounts;
use orlop_apimachinery::{Object, Quantity};
use orlop_batch::JOB_LABEL;

/// Returns an equal part of the devices of a pod's job, if the pod has claims.
fn stored_devices(jobs: &JobTable, placer: &Placer, pod: &Object) -> Option<ByResource> {
    pod.written("spec.resourceClaims")?;
    let job = jobs.get(&(pod.namespace().into(), pod.label(JOB_LABEL)?.into()))?;
    let status = job.record.stored().filter(|status| status.running_pods > 0)?;
    let pods = i64::from(status.running_pods) + i64::from(status.waiting_pods);

    let devices = status.requests.iter().filter(|(name, _)| placer.devices().provides(name));
    devices
        .map(|(name, all)| Some((name.clone(), (Quantity::from_value(all)?.milli_value() / pods).max(1))))
        .collect()
}

/// Must be called before a pod's devices are counted.
pub(super) fn restore_devices(jobs: &JobTable, members: &Members, placer: &mut Placer, uid: &Uid) {
    let pod = placer.pods().get(uid).filter(|pod| pod.slot().is_some() && !members.contains(uid));
    if let Some(devices) = pod.and_then(|pod| stored_devices(jobs, placer, &pod.object)) {
        placer.devices_mut().restore(uid, &devices);
    }
}

/// Returns the requests of a pod that has ended before this scheduler saw it.
pub(super) fn requests_of_ended(
    jobs: &JobTable,
    resources: &mut Resources,
    placer: &mut Placer,
    pod: &Object,
) -> Amounts {
    let footprint = placer.footprint_of(pod);
    let mut requests = resources.of_pod(&footprint, placer.table());
    if let Some(devices) = stored_devices(jobs, placer, pod) {
        requests.raise_to(&resources.of_devices(&devices));
    }
    requests
}
