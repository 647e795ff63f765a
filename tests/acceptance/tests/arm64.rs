//! The arm64 package on an emulated host with 16 KiB pages, which is also many times slower than a real one. Its kernel has
//! WireGuard and project quotas, which the other tests' host may lack.

mod guest;

use anyhow::{Context, Result, ensure};
use guest::{ADDRESS, Guest};
use orlop_tests::{Cluster, Driver, NetNs, binary, capture, succeed, within};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A master loads its plugins within this time.
const TIMEOUT: Duration = Duration::from_mins(35);

/// An administrator's shell, with `kubectl` and this host's `orlop`.
struct Shell<'a> {
    netns: &'a NetNs,
    kubeconfig: &'a Path,
    guest: &'a Guest,
}

impl Shell<'_> {
    /// Repeats a script until its output contains `wanted`.
    fn until(&self, script: &str, wanted: &str) -> Result<()> {
        println!("{script}");
        let (mut sh, mut last) = (self.netns.command("sh"), String::new());
        sh.args(["-ec", &format!("exec 2>&1; orlop() {{ \"$0\" \"$@\"; }}; {script}")]).arg(binary()?);
        sh.env("KUBECONFIG", self.kubeconfig).current_dir(self.kubeconfig.with_file_name(""));
        let found = within(TIMEOUT, wanted, || {
            ensure!(!self.guest.console().contains("Kernel panic"), "the guest has stopped");
            let output = capture(&mut sh)?.stdout;
            if output != std::mem::replace(&mut last, output.clone()) {
                println!("{output}");
            }
            if !output.contains(wanted) {
                // Each attempt costs the guest a TLS handshake.
                std::thread::sleep(Duration::from_secs(3));
            }
            Ok(output.contains(wanted).then_some(()))
        });
        found.with_context(|| self.guest.console())
    }

    /// Runs `web-0` on the guest, and checks its Service and the size and backup of its volume.
    fn run_workload(&self) -> Result<()> {
        let image = guest::image()?.join("busybox.tar");
        self.until(
            &format!("orlop image import --all-nodes -l kubernetes.io/arch=arm64 {}", image.display()),
            "arm: docker.io",
        )?;
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/arm64/web.yaml");
        self.until(&format!("kubectl apply -f {manifest}; echo applied"), "applied")?;
        self.until("kubectl exec web-0 -- grep -m1 KernelPageSize /proc/self/smaps", " 16 kB")?;
        self.until("kubectl exec web-0 -- timeout 20 wget -qO- http://web", "aarch64")?;
        let fill = "kubectl exec web-0 -- dd if=/dev/zero of=/data/large bs=1M count=12";
        self.until(fill, "error writing '/data/large'")?;
        self.until(
            r#"kubectl patch pvc data-web-0 -p '{"spec": {"resources": {"requests": {"storage": "16Mi"}}}}'"#,
            "patched",
        )?;
        self.until(fill, "12+0 records out")?;
        self.until(
            "orlop backup create backups --unencrypted && kubectl scale statefulset web --replicas=0",
            "scaled",
        )?;
        self.until(
            "orlop backup restore-volumes backups --replace && kubectl scale statefulset web --replicas=1",
            "scaled",
        )?;
        self.until("kubectl exec web-0 -- df -m /data | tr -s ' '", " 16 12 4 ")?;
        self.until("orlop doctor && echo exit code 0", "exit code 0")
    }
}

#[test]
fn a_worker_joins_an_amd64_master_through_the_kernels_wireguard() -> Result<()> {
    let c = Cluster::on(Driver::default(), &["--network=wireguard"])?;
    let args = format!(
        "agent --behind-nat --server {} --token {}",
        c.server_url(),
        c.orlop(&["token", "create"])?.trim()
    );
    let guest = Guest::boot(c.netns(), "mkfs.xfs", &args)?;
    let shell = Shell { netns: c.netns(), kubeconfig: &c.kubeconfig(), guest: &guest };
    shell.run_workload()?;
    shell.until("curl -sm 10 $(kubectl get service web -o jsonpath={.spec.clusterIP})", "aarch64")
}

#[test]
fn a_slow_master_misses_no_deadline() -> Result<()> {
    let (netns, home) = (NetNs::new()?, tempfile::tempdir()?);
    let guest = Guest::boot(&netns, "mkfs.ext4 -O quota,project", "server")?;
    let shell = Shell { netns: &netns, kubeconfig: &home.path().join("config"), guest: &guest };
    shell.until(
        &format!(
            "curl -sfm 10 -o config {ADDRESS}:8000/admin.kubeconfig; kubectl get serviceaccounts -o name"
        ),
        "serviceaccount/default",
    )?;
    shell.run_workload()?;
    let log = guest.console();
    println!("{log}");
    ensure!(!["deadline", "lost leadership", "ERROR"].iter().any(|sign| log.contains(sign)));
    Ok(())
}

/// Debian has no kernel with such pages, so QEMU only reports that size to the process.
#[test]
fn the_allocator_accepts_pages_of_64_kib() -> Result<()> {
    let package = guest::package()?;
    let mut qemu = Command::new("qemu-aarch64-static");
    qemu.args(["-L", "/usr/aarch64-linux-gnu", "-p", "65536"]).arg(package.path().join("in/usr/bin/orlop"));
    ensure!(succeed(qemu.arg("version"))?.contains("arm64"));
    Ok(())
}
