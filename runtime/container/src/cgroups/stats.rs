//! Reads the resource usage of a cgroup.

use super::{Cgroups, Version};
use crate::cri::{CpuUsage, IoUsage, MemoryUsage};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Usage of one cgroup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CgroupStats {
    /// CPU.
    pub cpu: CpuUsage,
    /// Memory.
    pub memory: MemoryUsage,
    /// I/O per disk.
    pub io: Vec<IoUsage>,
    /// Processes and threads.
    pub pids: u64,
}

impl Cgroups {
    /// Returns the usage, with zeros for values that the kernel does not report, or `None` if the cgroup does not
    /// exist.
    pub fn stats(&self, path: &str, now: i64) -> Option<CgroupStats> {
        let memory = self.directory("memory", path)?;
        if !memory.is_dir() {
            return None;
        }
        let stat = fs::read_to_string(memory.join("memory.stat")).unwrap_or_default();
        let field = |name: &str| flat_field(&stat, name);
        let v1 = self.version() == Version::V1;
        let (usage, limit) = if v1 {
            (memory.join("memory.usage_in_bytes"), memory.join("memory.limit_in_bytes"))
        } else {
            (memory.join("memory.current"), memory.join("memory.max"))
        };
        let usage = read_number(&usage).unwrap_or(0);
        // "No limit" is a huge number on v1 and the word "max" on v2.
        let limit = read_number(&limit).filter(|l| *l < 1 << 62);
        let prefix = if v1 { "total_" } else { "" };
        let working_set = usage.saturating_sub(field(&format!("{prefix}inactive_file")));
        let text = |controller, file| {
            self.directory(controller, path)
                .and_then(|f| fs::read_to_string(f.join(file)).ok())
                .unwrap_or_default()
        };
        let cpu_stat = text("cpu", "cpu.stat");
        let of_cpu = |name| flat_field(&cpu_stat, name);
        let [v2, bytes, requests] =
            ["io.stat", "blkio.throttle.io_service_bytes", "blkio.throttle.io_serviced"]
                .map(|file| text("blkio", file));
        let cpu = if v1 {
            self.directory("cpuacct", path).and_then(|f| read_number(&f.join("cpuacct.usage"))).unwrap_or(0)
        } else {
            of_cpu("usage_usec") * 1000
        };
        let modes = if v1 { text("cpuacct", "cpuacct.stat") } else { cpu_stat.clone() };
        let in_mode = |mode: &str| match v1 {
            // In hundredths of a second.
            true => optional_field(&modes, mode).map(|ticks| ticks * 10_000_000),
            false => optional_field(&modes, &format!("{mode}_usec")).map(|micros| micros * 1000),
        };
        let events = text("memory", if v1 { "memory.oom_control" } else { "memory.events" });
        let pids =
            self.directory("pids", path).and_then(|f| read_number(&f.join("pids.current"))).unwrap_or(0);
        Some(CgroupStats {
            cpu: CpuUsage {
                timestamp: now,
                usage_core_nano_seconds: cpu,
                user_nano_seconds: in_mode("user"),
                system_nano_seconds: in_mode("system"),
                periods: of_cpu("nr_periods"),
                throttled_periods: of_cpu("nr_throttled"),
                throttled_nano_seconds: if v1 {
                    of_cpu("throttled_time")
                } else {
                    of_cpu("throttled_usec") * 1000
                },
            },
            io: io(&v2, &bytes, &requests).into_iter().filter_map(named).collect(),
            memory: MemoryUsage {
                timestamp: now,
                working_set_bytes: working_set,
                available_bytes: limit.map_or(0, |l| l.saturating_sub(working_set)),
                usage_bytes: usage,
                cache_bytes: field(if v1 { "total_cache" } else { "file" }),
                swap_bytes: read_number(&memory.join("memory.swap.current"))
                    .unwrap_or_else(|| field("total_swap")),
                rss_bytes: field(if v1 { "total_rss" } else { "anon" }),
                page_faults: field(&format!("{prefix}pgfault")),
                major_page_faults: field(&format!("{prefix}pgmajfault")),
                oom_kills: optional_field(&events, "oom_kill"),
            },
            pids,
        })
    }
}

fn flat_field(text: &str, name: &str) -> u64 {
    optional_field(text, name).unwrap_or(0)
}

fn optional_field(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.split_once(' ').filter(|(key, _)| *key == name))
        .and_then(|(_, value)| value.trim().parse().ok())
}

fn read_number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Parses I/O usage by device number. `v2` has lines like `8:0 rbytes=1 wios=2`. The v1 inputs, `bytes` and `requests`,
/// have lines like `8:0 Read 1`.
fn io(v2: &str, bytes: &str, requests: &str) -> BTreeMap<String, IoUsage> {
    let mut devices: BTreeMap<String, IoUsage> = BTreeMap::new();
    let v1 = |text: &str, unit| {
        text.replace("Read ", &format!("r{unit}=")).replace("Write ", &format!("w{unit}="))
    };
    let text = [v2.to_owned(), v1(bytes, "bytes"), v1(requests, "ios")].concat();
    for (device, fields) in text.lines().filter_map(|line| line.split_once(' ')) {
        for (name, amount) in fields.split(' ').filter_map(|field| field.split_once('=')) {
            let usage = devices.entry(device.to_owned()).or_default();
            *match name {
                "rbytes" => &mut usage.read_bytes,
                "wbytes" => &mut usage.write_bytes,
                "rios" => &mut usage.reads,
                "wios" => &mut usage.writes,
                _ => continue,
            } = amount.parse().unwrap_or(0);
        }
    }
    devices
}

fn named((numbers, usage): (String, IoUsage)) -> Option<IoUsage> {
    let device = fs::read_link(format!("/sys/dev/block/{numbers}")).ok()?;
    Some(IoUsage { device: format!("/dev/{}", device.file_name()?.display()), ..usage })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v1_and_v2_report_the_same_disk_usage() {
        let usage = IoUsage { read_bytes: 1, write_bytes: 2, reads: 3, writes: 4, ..IoUsage::default() };
        let wanted = BTreeMap::from([("8:0".to_owned(), usage)]);
        assert_eq!(io("8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=9\n", "", ""), wanted);
        assert_eq!(
            io("", "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n", "8:0 Read 3\n8:0 Write 4\n"),
            wanted
        );
    }
}
