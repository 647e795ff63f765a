//! Decides which of the pods that mount a volume made it grow.
//!
//! Pure. The kernel counts the bytes that a process and its reaped children write. It does not count `fallocate` or new
//! inodes, and the count of a `kubectl exec` ends with it. These show only in the pod's CPU time.

use super::consumers::VolumeSource;
use super::thresholds::Signal;
use std::collections::HashMap;

/// The kernel's counters for a pod.
#[derive(Default)]
pub(super) struct Counters {
    /// Bytes by process ID.
    pub(super) written: HashMap<String, u64>,
    pub(super) cpu_nanoseconds: u64,
}

/// What a pod did between two scans.
#[derive(Clone, Copy)]
pub(super) struct Activity {
    written: u64,
    cpu_nanoseconds: u64,
}

impl Counters {
    pub(super) fn since(&self, before: &Self) -> Activity {
        let written = self.written.iter();
        let written = written.map(|(pid, now)| now.saturating_sub(*before.written.get(pid).unwrap_or(&0)));
        Activity {
            written: written.sum(),
            cpu_nanoseconds: self.cpu_nanoseconds.saturating_sub(before.cpu_nanoseconds),
        }
    }
}

/// Returns the pod that made a volume grow by `growth` between two scans, if any did.
pub(super) fn writer<P: Copy>(
    pods: &[(P, Activity)],
    source: &VolumeSource,
    signal: Signal,
    growth: i64,
) -> Option<P> {
    let most = |amount: fn(&Activity) -> u64| {
        let active = pods.iter().filter(|(_, activity)| amount(activity) > 0);
        active.max_by_key(|(_, activity)| amount(activity)).map(|(pod, _)| *pod)
    };

    // Half is enough, because the counters and the volume are not read at the same moment.
    let written: u64 = pods.iter().map(|(_, activity)| activity.written).sum();
    match source {
        _ if signal.counts_inodes() => most(|activity| activity.cpu_nanoseconds),
        _ if written >= growth.unsigned_abs() / 2 => most(|activity| activity.written),
        VolumeSource::Claim { .. } => most(|activity| activity.cpu_nanoseconds),
        VolumeSource::HostPath(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_blamed_on_the_pod_that_wrote() {
        let claim = VolumeSource::Claim { namespace: "n".into(), name: "shared".into() };
        let host = VolumeSource::HostPath("/srv".into());

        // The bytes and the CPU time of each pod, while the volume grows by 1000.
        for (name, source, signal, pods, expected) in [
            ("a busy reader", &claim, Signal::NodeFs, &[(10, 900), (990, 1)][..], Some(1)),
            ("fallocate", &claim, Signal::NodeFs, &[(0, 0), (0, 1)], Some(1)),
            ("the writer has ended", &claim, Signal::NodeFs, &[(0, 0)], None),
            ("a host process", &host, Signal::NodeFs, &[(10, 900)], None),
            ("three writers", &host, Signal::NodeFs, &[(300, 1), (400, 1), (300, 1)], Some(1)),
            ("empty files", &host, Signal::NodeFsInodes, &[(0, 0), (0, 1)], Some(1)),
            ("empty files of the host", &host, Signal::NodeFsInodes, &[(0, 0)], None),
        ] {
            let pods = pods.iter().map(|&(written, cpu_nanoseconds)| Activity { written, cpu_nanoseconds });
            let pods: Vec<_> = pods.enumerate().collect();
            assert_eq!(writer(&pods, source, signal, 1000), expected, "{name}");
        }
    }

    #[test]
    fn a_process_that_ends_does_not_hide_the_writes_of_others() {
        let before = Counters { written: [("1".into(), 5), ("2".into(), 900)].into(), cpu_nanoseconds: 0 };
        let now = Counters { written: [("1".into(), 7), ("3".into(), 10)].into(), cpu_nanoseconds: 0 };
        assert_eq!(now.since(&before).written, 12);
    }
}
