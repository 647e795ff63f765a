//! Manages cgroups v1 (including hybrid mode) and v2 through their file systems: the cgroupfs driver.
//!
//! Pure functions ([`settings`]) compute what to write, and [`Cgroups`] applies it idempotently. Paths are relative to
//! the root of the hierarchy (`/orlop/burstable/pod<uid>/<container id>`), never to this process's own cgroup. All
//! calls block.

mod stats;

pub use stats::CgroupStats;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orlop_polling::Backoff;

use crate::cri::LinuxContainerResources;
use crate::error::RuntimeError;

/// Smallest `cpu.shares`.
pub const MIN_SHARES: u64 = 2;
/// Largest `cpu.shares`.
pub const MAX_SHARES: u64 = 262_144;
/// The CFS period, which equals the quota of one full CPU, in microseconds.
pub const QUOTA_PERIOD: u64 = 100_000;
/// The smallest CFS quota that the kernel accepts, in microseconds.
pub const MIN_QUOTA: i64 = 1000;
/// How long to wait for a cgroup's processes to exit.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The cgroup for the processes of a container in which the node runs. Docker in Docker uses the same name.
const INIT: &str = "init";
/// Each attempt can fail because a process has forked or joined the container.
const EVACUATION_ATTEMPTS: usize = 10;
/// The controllers that account for and limit pods.
const POD_CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "memory", "pids", "hugetlb"];

/// The cgroup version of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// One hierarchy per controller (a v2 hierarchy without controllers may exist beside them).
    V1,
    /// One hierarchy.
    V2,
}

/// kubelet's `MilliCPUToShares`.
pub fn milli_cpu_to_shares(milli: u64) -> u64 {
    if milli == 0 { MIN_SHARES } else { (milli * 1024 / 1000).clamp(MIN_SHARES, MAX_SHARES) }
}

/// kubelet's `MilliCPUToQuota` for the default period; 0 means no quota.
pub fn milli_cpu_to_quota(milli: u64) -> i64 {
    if milli == 0 {
        return 0;
    }
    i64::try_from(milli * QUOTA_PERIOD / 1000).unwrap_or(i64::MAX).max(MIN_QUOTA)
}

/// Converts v1's `cpu.shares` to v2's `cpu.weight` with the formula of runc 1.3 and kubelet 1.35, which maps 1024
/// shares to weight 100. 0 means unset and stays 0.
pub fn shares_to_weight(shares: u64) -> u64 {
    match shares {
        0 => 0,
        s if s <= MIN_SHARES => 1,
        s if s >= MAX_SHARES => 10_000,
        s => {
            let l = (s as f64).log2();
            let exponent = (l * l + 125.0 * l) / 612.0 - 7.0 / 34.0;
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "within 1..=10000")]
            let weight = 10f64.powf(exponent).ceil() as u64;
            weight.clamp(1, 10_000)
        }
    }
}

/// One file to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// v1 controller; ignored on v2.
    pub controller: &'static str,
    /// File name.
    pub file: String,
    /// Content.
    pub value: String,
}

/// Returns the combined limit for memory and swap. A memory limit without a combined limit means no swap, as with the
/// kubelet's `NoSwap`.
pub fn memory_and_swap(r: &LinuxContainerResources) -> i64 {
    if r.memory_swap_limit_in_bytes == 0 { r.memory_limit_in_bytes } else { r.memory_swap_limit_in_bytes }
}

/// Returns the files to write for these limits, in order. Unset fields are skipped.
pub fn settings(version: Version, r: &LinuxContainerResources) -> Vec<Setting> {
    let mut out = Vec::new();
    let mut put = |controller, file: &str, value: String| {
        out.push(Setting { controller, file: file.to_owned(), value });
    };
    let limit = |value: i64, none: &str| if value < 0 { none.to_owned() } else { value.to_string() };
    if !r.cpuset_cpus.is_empty() {
        put("cpuset", "cpuset.cpus", r.cpuset_cpus.clone());
    }
    for (size, bytes) in &r.hugepage_limits {
        let suffix = if version == Version::V1 { "limit_in_bytes" } else { "max" };
        put("hugetlb", &format!("hugetlb.{size}.{suffix}"), bytes.to_string());
        // With a limit on reservations, mmap fails instead of the process getting SIGBUS later.
        put("hugetlb", &format!("hugetlb.{size}.rsvd.{suffix}"), bytes.to_string());
    }
    match version {
        Version::V1 => {
            if r.cpu_shares != 0 {
                put("cpu", "cpu.shares", r.cpu_shares.clamp(MIN_SHARES, MAX_SHARES).to_string());
            }
            if r.cpu_period != 0 {
                put("cpu", "cpu.cfs_period_us", r.cpu_period.to_string());
            }
            if r.cpu_quota != 0 {
                put("cpu", "cpu.cfs_quota_us", limit(r.cpu_quota, "-1"));
            }
            if r.memory_limit_in_bytes != 0 {
                put("memory", "memory.limit_in_bytes", limit(r.memory_limit_in_bytes, "-1"));
            }
            if memory_and_swap(r) != 0 {
                put("memory", "memory.memsw.limit_in_bytes", limit(memory_and_swap(r), "-1"));
            }
            if r.pids_limit != 0 {
                put("pids", "pids.max", limit(r.pids_limit, "max"));
            }
        }
        Version::V2 => {
            if r.cpu_shares != 0 {
                put("cpu", "cpu.weight", shares_to_weight(r.cpu_shares).to_string());
            }
            if r.cpu_quota != 0 || r.cpu_period != 0 {
                let period = if r.cpu_period == 0 { QUOTA_PERIOD } else { r.cpu_period };
                let quota = if r.cpu_quota > 0 { r.cpu_quota.to_string() } else { "max".to_owned() };
                put("cpu", "cpu.max", format!("{quota} {period}"));
            }
            if r.memory_limit_in_bytes != 0 {
                put("memory", "memory.max", limit(r.memory_limit_in_bytes, "max"));
            }
            if r.memory_swap_limit_in_bytes < 0 {
                put("memory", "memory.swap.max", "max".to_owned());
            } else if memory_and_swap(r) != 0 {
                // v1 limits memory and swap together, while v2 limits swap alone.
                let swap = r.memory_swap_limit_in_bytes.saturating_sub(r.memory_limit_in_bytes.max(0));
                put("memory", "memory.swap.max", swap.max(0).to_string());
            }
            if r.pids_limit != 0 {
                put("pids", "pids.max", limit(r.pids_limit, "max"));
            }
            for (file, value) in &r.unified {
                put("", file, value.clone());
            }
        }
    }
    out
}

/// Where the hierarchies are mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mounts {
    /// v1 controller (or `name=…`) to mount point.
    pub v1: BTreeMap<String, PathBuf>,
    /// The v2 hierarchy.
    pub unified: Option<PathBuf>,
}

impl Mounts {
    /// Parses `/proc/self/mountinfo`. If a hierarchy is mounted several times, the first mount is used.
    pub fn parse(mountinfo: &str) -> Self {
        let mut found = Self { v1: BTreeMap::new(), unified: None };
        for line in mountinfo.lines() {
            let Some((head, tail)) = line.split_once(" - ") else { continue };
            let Some(point) = head.split(' ').nth(4) else { continue };
            let mut tail = tail.split(' ');
            match (tail.next(), tail.nth(1)) {
                (Some("cgroup2"), _) => {
                    found.unified.get_or_insert_with(|| PathBuf::from(point));
                }
                (Some("cgroup"), Some(options)) => {
                    for option in options.split(',') {
                        let known = [
                            "cpu",
                            "cpuacct",
                            "cpuset",
                            "memory",
                            "devices",
                            "freezer",
                            "blkio",
                            "pids",
                            "hugetlb",
                            "net_cls",
                            "net_prio",
                            "perf_event",
                            "rdma",
                            "misc",
                        ];
                        if known.contains(&option) || option.starts_with("name=") {
                            found.v1.entry(option.to_owned()).or_insert_with(|| PathBuf::from(point));
                        }
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// Returns v1 if the memory controller is mounted as a v1 hierarchy.
    pub fn version(&self) -> Version {
        if self.v1.contains_key("memory") || self.unified.is_none() { Version::V1 } else { Version::V2 }
    }
}

/// The cgroup hierarchies of this host.
#[derive(Debug, Clone)]
pub struct Cgroups {
    mounts: Mounts,
}

fn relative(path: &str) -> Result<&str, RuntimeError> {
    let inner = path.trim_matches('/');
    let sound = !inner.is_empty() && inner.split('/').all(|p| !matches!(p, "" | "." | ".."));
    if sound {
        Ok(inner)
    } else {
        Err(RuntimeError::InvalidArgument(format!("\"{path}\" is not a cgroup path")))
    }
}

fn is_swap_limit(file: &str) -> bool {
    matches!(file, "memory.memsw.limit_in_bytes" | "memory.swap.max")
}

fn write(path: &Path, value: &str) -> Result<(), RuntimeError> {
    fs::write(path, value)
        .map_err(|e| RuntimeError::io(format!("write \"{value}\" to {}", path.display()), e))
}

impl Cgroups {
    /// Finds the hierarchies.
    ///
    /// # Errors
    /// `Unavailable` when there are none.
    pub fn detect() -> Result<Self, RuntimeError> {
        let text = fs::read_to_string("/proc/self/mountinfo")
            .map_err(|e| RuntimeError::io("read /proc/self/mountinfo", e))?;
        let mounts = Mounts::parse(&text);
        if mounts.v1.is_empty() && mounts.unified.is_none() {
            return Err(RuntimeError::Unavailable(
                "no cgroup file system is mounted: mount cgroup2 on /sys/fs/cgroup".to_owned(),
            ));
        }
        Ok(Self { mounts })
    }

    /// Uses the given mount points, for tests.
    pub fn at(mounts: Mounts) -> Self {
        Self { mounts }
    }

    /// Returns the cgroup version in use.
    pub fn version(&self) -> Version {
        self.mounts.version()
    }

    /// Returns a cgroup's directory for a v1 controller. On v2, all controllers share one directory.
    pub fn directory(&self, controller: &str, path: &str) -> Option<PathBuf> {
        let mount = match self.version() {
            Version::V1 => self.mounts.v1.get(controller)?,
            Version::V2 => self.mounts.unified.as_ref()?,
        };
        Some(mount.join(path.trim_matches('/')))
    }

    fn all_directories(&self, path: &str) -> Result<Vec<PathBuf>, RuntimeError> {
        let inner = relative(path)?;
        let mut directories: Vec<PathBuf> =
            self.mounts.v1.values().chain(&self.mounts.unified).map(|m| m.join(inner)).collect();
        directories.sort();
        directories.dedup();
        Ok(directories)
    }

    /// Creates a cgroup and its parents.
    ///
    /// # Errors
    /// `Io`, `InvalidArgument`.
    pub fn create(&self, path: &str) -> Result<(), RuntimeError> {
        let inner = relative(path)?;
        let make = |directory: &Path| {
            fs::create_dir_all(directory)
                .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))
        };
        match (self.version(), &self.mounts.unified) {
            (Version::V2, Some(root)) => {
                delegate_root(root)?;

                let mut directory = root.clone();
                for part in inner.split('/') {
                    directory.push(part);
                    make(&directory)?;
                    delegate(&directory)?;
                }
                Ok(())
            }
            _ => {
                for controller in POD_CONTROLLERS {
                    if let Some(directory) = self.directory(controller, inner) {
                        make(&directory)?;
                    }
                }
                Ok(())
            }
        }
    }

    /// Applies limits.
    ///
    /// # Errors
    /// `Io` when the kernel refuses one; `InvalidArgument` for raw v2 files on v1.
    pub fn apply(&self, path: &str, resources: &LinuxContainerResources) -> Result<(), RuntimeError> {
        relative(path)?;
        if self.version() == Version::V1 && !resources.unified.is_empty() {
            return Err(RuntimeError::InvalidArgument("unified resources need cgroup v2".to_owned()));
        }
        if resources.pids_limit > 0 && !self.has_controller("pids") {
            return Err(RuntimeError::Unavailable(
                "cannot limit processes: mount the pids cgroup controller, or remove --pod-max-pids"
                    .to_owned(),
            ));
        }
        let mut refused = Vec::new();
        for setting in settings(self.version(), resources) {
            let Some(directory) = self.directory(setting.controller, path) else { continue };
            if setting.file.contains('/') {
                return Err(RuntimeError::InvalidArgument(format!(
                    "\"{}\" is not a cgroup file",
                    setting.file
                )));
            }
            let file = directory.join(&setting.file);
            // Not every kernel limits swap and huge pages.
            if (is_swap_limit(&setting.file) || setting.controller == "hugetlb") && !file.exists() {
                continue;
            }
            if write(&file, &setting.value).is_err() {
                refused.push((file, setting.value));
            }
        }
        // The memory limit may never exceed the combined limit, so a rejected write can succeed after the other one.
        refused.iter().try_for_each(|(file, value)| write(file, value))
    }

    /// Whether the kernel can limit swap, judging by the files of an existing cgroup.
    pub fn limits_swap(&self, path: &str) -> bool {
        let file =
            if self.version() == Version::V1 { "memory.memsw.limit_in_bytes" } else { "memory.swap.max" };
        self.directory("memory", path).is_some_and(|directory| directory.join(file).exists())
    }

    /// Whether the hugetlb controller is available.
    pub fn limits_huge_pages(&self) -> bool {
        self.has_controller("hugetlb")
    }

    /// Whether a controller is available.
    pub fn has_controller(&self, name: &str) -> bool {
        self.directory(name, "").is_some_and(|root| {
            self.version() == Version::V1
                || fs::read_to_string(root.join("cgroup.controllers"))
                    .is_ok_and(|all| all.split_whitespace().any(|controller| controller == name))
        })
    }

    /// Returns the file whose `oom_kill` line counts OOM kills.
    pub fn oom_file(&self, path: &str) -> Option<PathBuf> {
        let file = if self.version() == Version::V1 { "memory.oom_control" } else { "memory.events" };
        Some(self.directory("memory", path)?.join(file))
    }

    /// Process ids in a cgroup and those below it.
    pub fn pids(&self, path: &str) -> Vec<i32> {
        let mut pids = Vec::new();
        for directory in self.all_directories(path).unwrap_or_default() {
            collect_pids(&directory, &mut pids);
        }
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Kills all processes in a cgroup and its descendants. Returns true if there were any.
    pub fn kill(&self, path: &str) -> bool {
        if self.version() == Version::V2
            && let Some(directory) = self.directory("", path)
            && relative(path).is_ok()
            && !self.pids(path).is_empty()
            && fs::write(directory.join("cgroup.kill"), "1").is_ok()
        {
            return true;
        }
        let own = i32::try_from(std::process::id()).unwrap_or(0);
        let pids = self.pids(path);
        for pid in pids.iter().filter(|pid| **pid != own) {
            let _ =
                nix::sys::signal::kill(nix::unistd::Pid::from_raw(*pid), nix::sys::signal::Signal::SIGKILL);
        }
        !pids.is_empty()
    }

    /// Kills all processes in a cgroup and removes it with its descendants. Idempotent.
    ///
    /// # Errors
    /// `DeadlineExceeded` if its processes do not exit, or `Io`.
    pub fn remove(&self, path: &str) -> Result<(), RuntimeError> {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        let mut backoff = Backoff::new(Duration::from_micros(500), Duration::from_millis(50));
        loop {
            let mut busy = None;
            for directory in self.all_directories(path)? {
                match remove_tree(&directory) {
                    Ok(()) => {}
                    Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                    Err(e) if e.raw_os_error() == Some(libc::EBUSY) => busy = Some(directory),
                    Err(e) => return Err(RuntimeError::io(format!("remove {}", directory.display()), e)),
                }
            }
            let Some(directory) = busy else { return Ok(()) };
            if Instant::now() > deadline {
                return Err(RuntimeError::DeadlineExceeded(format!(
                    "{} still has processes",
                    directory.display()
                )));
            }
            self.kill(path);
            std::thread::sleep(backoff.next_delay());
        }
    }

    /// Removes the empty cgroups in a subtree without killing anything. Pod cgroups are kept, because one may belong to
    /// another node on this host and have its limits but no process yet.
    pub fn prune(&self, path: &str) {
        for directory in self.all_directories(path).unwrap_or_default() {
            prune_tree(&directory);
        }
    }
}

/// Like [`delegate`], for the top of the hierarchy. In a container, that is an ordinary cgroup, which cannot have both
/// processes and controllers for its children. Its processes are then moved to a child.
fn delegate_root(root: &Path) -> Result<(), RuntimeError> {
    for _ in 0..EVACUATION_ATTEMPTS {
        match delegate(root) {
            Err(RuntimeError::Io { source, .. }) if source.raw_os_error() == Some(libc::EBUSY) => {}
            other => return other,
        }
        evacuate(root)
            .map_err(|e| RuntimeError::io(format!("move the processes of {}", root.display()), e))?;
    }

    Err(RuntimeError::Unavailable(format!(
        "{} has processes that this node cannot move: give its container a cgroup of its own",
        root.display()
    )))
}

fn evacuate(root: &Path) -> io::Result<()> {
    let init = root.join(INIT);
    fs::create_dir_all(&init)?;

    // A process of another PID namespace is listed as 0.
    for pid in fs::read_to_string(root.join("cgroup.procs"))?.lines().filter(|pid| *pid != "0") {
        match fs::write(init.join("cgroup.procs"), pid) {
            Err(e) if e.raw_os_error() == Some(libc::ESRCH) => {}
            other => other?,
        }
    }
    Ok(())
}

/// Enables the controllers that pods need for the children of a v2 cgroup.
fn delegate(directory: &Path) -> Result<(), RuntimeError> {
    let available = fs::read_to_string(directory.join("cgroup.controllers")).unwrap_or_default();
    let enabled = fs::read_to_string(directory.join("cgroup.subtree_control")).unwrap_or_default();
    let missing: Vec<String> = ["cpuset", "cpu", "io", "memory", "pids", "hugetlb"]
        .iter()
        .filter(|c| {
            available.split_whitespace().any(|a| a == **c) && !enabled.split_whitespace().any(|e| e == **c)
        })
        .map(|c| format!("+{c}"))
        .collect();
    if missing.is_empty() {
        Ok(())
    } else {
        write(&directory.join("cgroup.subtree_control"), &missing.join(" "))
    }
}

fn collect_pids(directory: &Path, pids: &mut Vec<i32>) {
    if let Ok(text) = fs::read_to_string(directory.join("cgroup.procs")) {
        pids.extend(text.lines().filter_map(|l| l.parse::<i32>().ok()).filter(|p| *p > 0));
    }
    for child in fs::read_dir(directory).into_iter().flatten().flatten() {
        if child.file_type().is_ok_and(|t| t.is_dir()) {
            collect_pids(&child.path(), pids);
        }
    }
}

fn remove_tree(directory: &Path) -> io::Result<()> {
    match fs::remove_dir(directory) {
        // A cgroup with children also returns EBUSY.
        Err(e) if e.raw_os_error() == Some(libc::EBUSY) => {
            for child in fs::read_dir(directory)?.flatten() {
                match child
                    .file_type()
                    .and_then(|t| if t.is_dir() { remove_tree(&child.path()) } else { Ok(()) })
                {
                    // It was removed concurrently.
                    Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                    other => other?,
                }
            }
            fs::remove_dir(directory)
        }
        other => other,
    }
}

fn prune_tree(directory: &Path) {
    for child in fs::read_dir(directory).into_iter().flatten().flatten() {
        if child.file_type().is_ok_and(|t| t.is_dir())
            && !child.file_name().as_encoded_bytes().starts_with(b"pod")
        {
            prune_tree(&child.path());
        }
    }
    // This fails if the cgroup is in use.
    let _ = fs::remove_dir(directory);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_controller_is_noticed() {
        let root = tempfile::tempdir().unwrap();
        let v2 = Cgroups::at(Mounts { v1: [].into(), unified: Some(root.path().to_owned()) });
        for (controllers, expected) in [("cpu memory pids\n", true), ("cpu memory\n", false)] {
            fs::write(root.path().join("cgroup.controllers"), controllers).unwrap();
            assert_eq!(v2.has_controller("pids"), expected);
        }

        let v1 = Cgroups::at(Mounts { v1: [("memory".into(), root.path().into())].into(), unified: None });
        assert!(v1.has_controller("memory") && !v1.has_controller("pids"));
    }

    #[test]
    fn shares_and_quota_match_the_kubelet() {
        assert_eq!(milli_cpu_to_shares(0), 2);
        assert_eq!(milli_cpu_to_shares(100), 102);
        assert_eq!(milli_cpu_to_shares(1000), 1024);
        assert_eq!(milli_cpu_to_quota(0), 0);
        assert_eq!(milli_cpu_to_quota(5), 1000);
        assert_eq!(milli_cpu_to_quota(1500), 150_000);
    }

    #[test]
    fn weights() {
        for (shares, weight) in [(0, 0), (1, 1), (2, 1), (1024, 100), (262_144, 10_000), (1 << 20, 10_000)] {
            assert_eq!(shares_to_weight(shares), weight, "{shares}");
        }
        assert!((2..MAX_SHARES).step_by(97).all(|s| shares_to_weight(s) <= shares_to_weight(s + 97)));
    }

    #[test]
    fn settings_of_both_versions() {
        let r = LinuxContainerResources {
            cpu_period: 100_000,
            cpu_quota: 50_000,
            cpu_shares: 1024,
            memory_limit_in_bytes: 64 << 20,
            memory_swap_limit_in_bytes: 96 << 20,
            pids_limit: -1,
            ..Default::default()
        };
        let show = |v| -> Vec<String> {
            settings(v, &r).iter().map(|s| format!("{}={}", s.file, s.value)).collect()
        };
        assert_eq!(
            show(Version::V1),
            [
                "cpu.shares=1024",
                "cpu.cfs_period_us=100000",
                "cpu.cfs_quota_us=50000",
                "memory.limit_in_bytes=67108864",
                "memory.memsw.limit_in_bytes=100663296",
                "pids.max=max"
            ]
        );
        assert_eq!(
            show(Version::V2),
            [
                "cpu.weight=100",
                "cpu.max=50000 100000",
                "memory.max=67108864",
                "memory.swap.max=33554432",
                "pids.max=max"
            ]
        );
        assert!(settings(Version::V2, &LinuxContainerResources::default()).is_empty());
    }

    #[test]
    fn swap_is_disabled_unless_requested() {
        let show = |version, memory, swap| -> Vec<String> {
            let r = LinuxContainerResources {
                memory_limit_in_bytes: memory,
                memory_swap_limit_in_bytes: swap,
                ..Default::default()
            };
            settings(version, &r).iter().map(|s| format!("{}={}", s.file, s.value)).collect()
        };
        assert_eq!(
            show(Version::V1, 100, 0),
            ["memory.limit_in_bytes=100", "memory.memsw.limit_in_bytes=100"]
        );
        assert_eq!(show(Version::V2, 100, 0), ["memory.max=100", "memory.swap.max=0"]);
        assert_eq!(show(Version::V2, 100, 130), ["memory.max=100", "memory.swap.max=30"]);
        assert_eq!(show(Version::V2, 100, -1), ["memory.max=100", "memory.swap.max=max"]);
        assert_eq!(show(Version::V2, -1, 0), ["memory.max=max", "memory.swap.max=0"]);
    }

    #[test]
    fn parses_every_mount_layout() {
        let hybrid = "32 31 0:29 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      35 31 0:32 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory\n\
                      40 31 0:37 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd\n\
                      41 31 0:38 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let mounts = Mounts::parse(hybrid);
        assert_eq!(mounts.version(), Version::V1);
        assert_eq!(mounts.v1["memory"], Path::new("/sys/fs/cgroup/memory"));
        assert_eq!(mounts.v1.len(), 3);
        let joint = Mounts::parse("32 31 0:29 / /c/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n");
        assert_eq!(joint.v1["cpuacct"], joint.v1["cpu"]);
        let v2 = Mounts::parse("30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n");
        assert_eq!(v2.version(), Version::V2);
    }

    #[test]
    fn v2_files_are_written_and_read() {
        let directory = tempfile::tempdir().unwrap();
        let mounts = Mounts { v1: BTreeMap::new(), unified: Some(directory.path().to_owned()) };
        fs::write(directory.path().join("cgroup.controllers"), "cpu memory pids\n").unwrap();
        let cgroups = Cgroups::at(mounts);
        cgroups.create("/orlop/pod1").unwrap();
        assert_eq!(
            fs::read_to_string(directory.path().join("cgroup.subtree_control")).unwrap(),
            "+cpu +memory +pids"
        );
        let r =
            LinuxContainerResources { cpu_shares: 1024, memory_limit_in_bytes: 1000, ..Default::default() };
        cgroups.apply("/orlop/pod1", &r).unwrap();
        let pod = directory.path().join("orlop/pod1");
        assert_eq!(fs::read_to_string(pod.join("memory.max")).unwrap(), "1000");
        fs::write(pod.join("memory.current"), "800\n").unwrap();
        fs::write(pod.join("memory.stat"), "anon 500\ninactive_file 100\npgfault 3\n").unwrap();
        fs::write(pod.join("cpu.stat"), "usage_usec 7\n").unwrap();
        let stats = cgroups.stats("/orlop/pod1", 1).unwrap();
        assert_eq!((stats.memory.working_set_bytes, stats.memory.available_bytes), (700, 300));
        assert_eq!(stats.cpu.usage_core_nano_seconds, 7000);
        assert!(cgroups.stats("/orlop/none", 1).is_none());
        for bad in ["", "/", "/a/../b", "a//b"] {
            assert!(cgroups.create(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_huge_page_limit_of_zero_is_written() {
        let limits =
            LinuxContainerResources { hugepage_limits: [("2MB".into(), 0)].into(), ..Default::default() };
        let files =
            |version| settings(version, &limits).into_iter().map(|s| format!("{}={}", s.file, s.value));
        assert!(files(Version::V1).eq(["hugetlb.2MB.limit_in_bytes=0", "hugetlb.2MB.rsvd.limit_in_bytes=0"]));
        assert!(files(Version::V2).eq(["hugetlb.2MB.max=0", "hugetlb.2MB.rsvd.max=0"]));
    }
}
