//! Workers that boot Debian's own kernel in QEMU, for what a test host may lack: systemd, cgroup v2 and NFS.

use crate::root::Root;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Running, succeed, within};
use serde_json::json;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Processors are emulated.
const SLOW: Duration = Duration::from_mins(10);

const INSTALL: &str = "
apt-get update
apt-get install -y --no-install-recommends ./orlop_*.deb systemd-sysv linux-image-cloud-amd64 zstd nfs-kernel-server iproute2
systemd-analyze verify --man=no orlop-server.service orlop-agent.service orlop-supervisor.service
orlop image import busybox.tar
cat >/etc/systemd/system/lan.service <<'UNIT'
[Unit]
Before=network.target network-online.target orlop-agent.service
[Service]
Type=oneshot
ExecStart=sh -exc 'modprobe virtio_net; ip -brief link; ip link set eth0 up; ip address replace 10.214.0.1$$(echo %H | tr -d vm)/24 dev eth0; ip route replace default via 10.214.0.1'
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable lan orlop-agent
echo '/srv 10.214.0.0/24(rw,no_root_squash,no_subtree_check)' >/etc/exports
rm /etc/hostname /etc/resolv.conf orlop*
touch /etc/resolv.conf
";

fn boot(root: &Root, c: &Cluster, n: u8) -> Result<Running> {
    let tap = format!("ip tuntap add tap{n} mode tap && ip link set tap{n} master lan up");
    succeed(c.command("sh").args(["-c", &tap]))?;
    let machine = format!(
        "-m 1024 -display none -no-reboot -serial file:console{n} -kernel root/vmlinuz -initrd root/initrd.img \
         -drive file=disk,format=raw,if=virtio,snapshot=on -device virtio-rng-pci \
         -nic tap,ifname=tap{n},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{n} -append"
    );
    let kernel = format!(
        "root=/dev/vda rw quiet console=ttyS0 mitigations=off net.ifnames=0 systemd.journald.forward_to_console \
         systemd.hostname=vm{n}"
    );
    let mut qemu = c.command("qemu-system-x86_64");
    qemu.args(machine.split(' ')).arg(kernel).current_dir(root.0.path()).stdout(Stdio::null());
    Ok(Running(qemu.spawn()?))
}

#[test]
#[ignore = "takes minutes, and the package qemu-system-x86"]
fn workers_under_systemd_share_an_nfs_volume() -> Result<()> {
    let (root, c) = (Root::new()?, Cluster::start()?);
    root.install(INSTALL)?;
    let flags = format!("--server {} --pod-max-pids 500 --shutdown-grace-period 30s", c.server_url());
    fs::write(
        root.path("etc/orlop/orlop.env"),
        format!("ORLOP_FLAGS=\"{flags}\"\nORLOP_TOKEN={}", c.orlop(&["token", "create"])?),
    )?;
    succeed(Command::new("mkfs.ext4").args(["-qd", "root", "disk", "4G"]).current_dir(root.0.path()))?;
    succeed(
        c.command("sh")
            .args(["-c", "ip link add lan up type bridge && ip address add 10.214.0.1/24 dev lan"]),
    )?;
    let _machines = [boot(&root, &c, 1)?, boot(&root, &c, 2)?];

    let until = |line: &str, wanted: &str| {
        let says = || {
            Ok((c.try_kubectl(&line.split(' ').collect::<Vec<_>>())?.stdout.trim() == wanted).then_some(()))
        };
        within(SLOW, line, says)
            .with_context(|| fs::read_to_string(root.0.path().join("console2")).unwrap_or_default())
    };
    for node in ["vm1", "vm2"] {
        until(&format!("get node {node} -o name"), &format!("node/{node}"))?;
        let container = json!({
            "name": "c", "image": "busybox", "imagePullPolicy": "Never", "securityContext": {"privileged": true},
            "command": ["sh", "-c", format!("echo {node} >/shared/{node}; exec sleep 3600")],
            "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
        });
        let volume = json!({"name": "shared", "nfs": {"server": "10.214.0.11", "path": "/srv"}});
        let spec = json!({"nodeName": node, "hostPID": true, "containers": [container], "volumes": [volume]});
        c.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": spec}).to_string(),
        )?;
    }
    until("exec vm1 -- cat /shared/vm2", "vm2")?;
    until("exec vm2 -- cat /shared/vm1", "vm1")?;

    let on = |node, line: &str| {
        c.try_kubectl(&["exec", node, "--", "sh", "-c", &format!("nsenter -t1 -m /usr/bin/{line}")])
    };
    let checked = on("vm2", "orlop check")?;
    ensure!(checked.success && checked.stdout.contains("ok       kernel module vxlan"), "{checked:?}");
    let pid = || anyhow::Ok(on("vm2", "systemctl show -P MainPID orlop-agent")?.stdout);
    let before = pid()?;
    let read =
        |files: &str| anyhow::Ok(on("vm2", &format!("sh -c 'cat {files}'"))?.stdout.replace('\n', " "));
    let scores = read(&format!("/proc/{}/oom_score_adj /proc/self/oom_score_adj", before.trim()))?;
    ensure!(scores == "-999 1000 ", "of the agent and of a BestEffort pod: {scores}");
    let limits =
        read("/sys/fs/cgroup/*/*besteffort*/cpu.weight /sys/fs/cgroup/*/*besteffort*/*pod*/pids.max")?;
    ensure!(
        limits == "1 500 ",
        "{limits}: {:?}",
        on("vm2", "find /sys/fs/cgroup -type d -path '*kubepods*'")
    );

    // From here on, vm2 has the package's defaults for a shutdown.
    on("vm2", "sed -i 's/--shutdown-grace-period 30s//' /etc/orlop/orlop.env")?;
    on("vm2", "systemctl restart --no-block orlop-agent")?;
    within(SLOW, "another agent", || Ok(Some(pid()?).filter(|now| !now.is_empty() && *now != before)))?;
    until("get pod vm2 -o jsonpath={..restartCount}{.status.phase}", "0Running")?;

    on("vm1", "systemctl poweroff")?;
    until("get pod vm1 -o jsonpath={.status.reason}", "Terminated")?;
    // The server of its volume is gone.
    c.kubectl(&["delete", "pod", "vm2", "--timeout=300s"])?;

    // Priority 0 reaches the console.
    let script = "trap 'sleep 10; echo \"<0>database flushed\" >/proc/1/root/dev/kmsg; exit' TERM; touch /up; sleep 3600 & wait";
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never", "securityContext": {"privileged": true},
        "command": ["sh", "-c", script],
    });
    let spec = json!({"nodeName": "vm2", "hostPID": true, "containers": [container]});
    c.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": spec}).to_string(),
    )?;
    until("exec db -- ls /up", "/up")?;
    on("db", "systemctl poweroff")?;
    let console = within(SLOW, "vm2 to power off", || {
        let console = String::from_utf8_lossy(&fs::read(root.0.path().join("console2"))?).into_owned();
        Ok(console.contains("reboot: Power down").then_some(console))
    })?;
    ensure!(console.contains("database flushed"), "{console}");
    Ok(())
}
