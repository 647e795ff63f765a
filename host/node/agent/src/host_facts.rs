//! Reads the host's capacity, identity and resource usage.

use nix::sys::statvfs::statvfs;
use orlop_container::cgroups::Cgroups;
use orlop_container::cri::{CpuUsage, MemoryUsage};
use orlop_types::core::v1::NodeSystemInfo;
use std::fs;
use std::path::Path;

/// The capacity of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) cpu_millis: i64,
    pub(crate) memory: i64,
    pub(crate) ephemeral_storage: i64,
}

fn meminfo(text: &str, field: &str) -> Option<i64> {
    let line = text.lines().find(|l| l.starts_with(field))?;
    let kib: i64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib * 1024)
}

fn read(path: &str) -> String {
    fs::read_to_string(path).map(|s| s.trim().to_owned()).unwrap_or_default()
}

fn as_i64(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Reads the capacity; `root` is a path on the filesystem that holds pods.
pub(crate) fn capacity(root: &Path) -> Capacity {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let storage = statvfs(root).map_or(0, |s| s.blocks().saturating_mul(s.fragment_size()));
    Capacity {
        cpu_millis: i64::try_from(cpus).unwrap_or(1) * 1000,
        memory: meminfo(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0),
        ephemeral_storage: as_i64(storage),
    }
}

/// Returns the available and total bytes, then the available and total inodes.
pub(crate) fn disk(path: &Path) -> [(i64, i64); 2] {
    statvfs(path).map(|s| free_and_total(&s)).unwrap_or_default()
}

/// Like [`disk`], for the result of `statvfs`.
pub(crate) fn free_and_total(s: &nix::sys::statvfs::Statvfs) -> [(i64, i64); 2] {
    let bytes = |blocks: u64| as_i64(blocks.saturating_mul(s.fragment_size()));
    [(bytes(s.blocks_available()), bytes(s.blocks())), (as_i64(s.files_available()), as_i64(s.files()))]
}

/// Returns the default limit on the processes and threads of a pod: half of those that the host can have. It grows with
/// the host, as JVMs and MPI jobs do. Returns `None` if the kernel cannot limit them.
#[must_use]
pub fn default_pod_max_pids() -> Option<i64> {
    let is_supported = Cgroups::detect().is_ok_and(|cgroups| cgroups.has_controller("pids"));
    Some(pids().1 / 2).filter(|limit| is_supported && *limit > 0)
}

/// Returns the available and total number of PIDs.
pub(crate) fn pids() -> (i64, i64) {
    // systemd raises `pid_max` to four million, so `threads-max` is often the lower limit.
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"];
    let max: u64 = limits.into_iter().filter_map(|file| read(file).parse().ok()).min().unwrap_or(0);
    let loadavg = read("/proc/loadavg");
    let used: u64 = loadavg
        .split_whitespace()
        .nth(3)
        .and_then(|f| f.split('/').nth(1))
        .and_then(|n| n.parse().ok())
        .unwrap_or(0);
    (as_i64(max.saturating_sub(used)), as_i64(max))
}

/// Returns the CPU time that the whole host has used since it booted.
pub(crate) fn cpu_usage() -> CpuUsage {
    CpuUsage { timestamp: now(), usage_core_nano_seconds: busy(&read("/proc/stat")), ..CpuUsage::default() }
}

/// Sums the non-idle time of all CPUs in `/proc/stat`, in nanoseconds.
fn busy(stat: &str) -> u64 {
    /// The unit of `/proc/stat` is a hundredth of a second, whatever the kernel's tick rate.
    const TICK: u64 = 10_000_000;
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    let fields = line.split_whitespace().map(|n| n.parse::<u64>().unwrap_or(0));
    // user nice system idle iowait irq softirq steal; guests are in user already.
    let used = fields.take(8).enumerate().filter(|(at, _)| !matches!(at, 3 | 4)).map(|(_, n)| n);
    used.sum::<u64>().saturating_mul(TICK)
}

/// Returns the memory usage of the whole host.
pub(crate) fn memory_usage() -> MemoryUsage {
    let text = read("/proc/meminfo");
    let field = |name| meminfo(&text, name).and_then(|n| u64::try_from(n).ok()).unwrap_or(0);
    let usage = field("MemTotal:").saturating_sub(field("MemFree:"));
    MemoryUsage {
        timestamp: now(),
        working_set_bytes: usage.saturating_sub(field("Inactive(file):")),
        available_bytes: field("MemAvailable:"),
        usage_bytes: usage,
        rss_bytes: field("AnonPages:"),
        cache_bytes: field("Cached:"),
        swap_bytes: field("SwapTotal:").saturating_sub(field("SwapFree:")),
        ..MemoryUsage::default()
    }
}

/// When the host booted.
pub(crate) fn boot_time() -> Option<jiff::Timestamp> {
    let stat = read("/proc/stat");
    let seconds = stat.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    jiff::Timestamp::from_second(seconds).ok()
}

/// The interface of the IPv4 default route.
pub(crate) fn default_interface() -> Option<String> {
    read("/proc/self/net/route").lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let name = fields.next()?;
        (fields.next()? == "00000000").then(|| name.to_owned())
    })
}

fn now() -> i64 {
    i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

pub(crate) fn boot_id() -> String {
    read("/proc/sys/kernel/random/boot_id")
}

/// `nodeInfo`
pub(crate) fn system_info(kubelet: &str, runtime: &str) -> NodeSystemInfo {
    let os_release = read("/etc/os-release");
    let os_image = os_release
        .lines()
        .find_map(|l| l.strip_prefix("PRETTY_NAME="))
        .map(|v| v.trim_matches('"').to_owned())
        .unwrap_or_else(|| "Linux".to_owned());
    NodeSystemInfo {
        architecture: architecture().to_owned(),
        boot_id: boot_id(),
        container_runtime_version: runtime.to_owned(),
        kernel_version: read("/proc/sys/kernel/osrelease"),
        kube_proxy_version: String::new(),
        kubelet_version: kubelet.to_owned(),
        machine_id: read("/etc/machine-id"),
        operating_system: "linux".to_owned(),
        os_image,
        swap: None,
        system_uuid: read("/sys/class/dmi/id/product_uuid").to_lowercase(),
    }
}

/// Returns the CPU architecture under Go's name.
pub(crate) const fn architecture() -> &'static str {
    match std::env::consts::ARCH.as_bytes() {
        b"x86_64" => "amd64",
        b"aarch64" => "arm64",
        b"x86" => "386",
        _ => std::env::consts::ARCH,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_has_a_capacity() {
        let c = capacity(Path::new("/"));
        assert!(c.cpu_millis >= 1000 && c.memory > 1 << 20 && c.ephemeral_storage > 0, "{c:?}");
        assert!([disk(Path::new("/"))[0], pids()].iter().all(|(left, all)| 0 < *left && left < all));
        assert!(!system_info("v", "r").kernel_version.is_empty());
        let memory = memory_usage();
        assert!(
            memory.available_bytes > 0 && memory.available_bytes <= c.memory.unsigned_abs(),
            "{memory:?}"
        );
        assert!(memory.working_set_bytes > 0 && memory.working_set_bytes <= memory.usage_bytes, "{memory:?}");
        assert!(cpu_usage().usage_core_nano_seconds > 0);
    }

    #[test]
    fn idle_time_is_not_used_time() {
        let stat = "cpu  1 2 3 1000 500 4 5 6 7 8\ncpu0 1 2 3 1000 500 4 5 6 7 8\n";
        assert_eq!(busy(stat), (1 + 2 + 3 + 4 + 5 + 6) * 10_000_000);
        assert_eq!(busy("nothing"), 0);
    }
}
