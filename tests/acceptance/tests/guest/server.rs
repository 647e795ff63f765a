//! The life of a server, from the installation of the package to its removal. One test, because each boot takes minutes.

use crate::guest::vm::{Files, Guest, lan, retry};
use anyhow::{Context, Result, ensure};
use orlop_tests::{NetNs, Running, repository, succeed};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

/// The default of 100Mi is too close to the kernel's OOM killer for an emulated CPU.
const EVICTION_THRESHOLD_MIB: u32 = 500;

type Step = fn(&mut Server) -> Result<()>;

#[test]
fn from_installation_to_removal() -> Result<()> {
    let (files, netns) = (Files::new()?, NetNs::new()?);
    succeed(Command::new("sh").args(["-c", "cp -L \"$(command -v kubectl)\" \"$0\""]).arg(files.input()))?;
    let _lan = lan(&netns)?;
    let guest = Guest::new(&files, &netns, 1)?;
    let mut server = Server { guest, netns, default_profile: "orlop-default", is_exempt: false };
    let steps: [(&str, Step); 15] = [
        ("install", install),
        ("limits, top and resize", resources),
        ("AppArmor, OOM and systemd-resolved", confinement),
        ("Docker in a pod", docker_in_a_pod),
        ("firewall reload", firewall),
        ("eviction", eviction),
        ("reboot with Docker", reboot_with_docker),
        ("power cut", power_cut),
        ("crun in a container, after an upgrade", crun_in_a_container),
        ("switch to containerd", switch_to_containerd),
        ("containerd: limits, top and resize", resources),
        ("containerd: AppArmor, OOM and systemd-resolved", confinement),
        ("containerd: eviction", eviction),
        ("remove", remove),
        ("purge", purge),
    ];
    for (name, step) in steps {
        let start = Instant::now();
        step(&mut server)
            .with_context(|| format!("step `{name}`; Orlop's log ends with:\n{}", server.guest.log()))?;
        println!("{name}: {} s", start.elapsed().as_secs());
    }
    Ok(())
}

struct Server {
    guest: Guest,
    netns: NetNs,
    /// The runtime's AppArmor profile for `RuntimeDefault`.
    default_profile: &'static str,
    /// Whether the node has run a release that did not confine containers by default.
    is_exempt: bool,
}

impl Server {
    fn file(&self, name: &str) -> PathBuf {
        self.guest.directory().join(name)
    }

    /// kubectl runs on the host, where it is fast.
    fn command(&self, line: &str) -> Command {
        let mut kubectl = self.netns.command("kubectl");
        kubectl.env("KUBECONFIG", self.file("kubeconfig")).env("HOME", self.guest.directory());
        kubectl.args(line.split(' ')).current_dir(repository());
        kubectl
    }

    /// Retries, because an emulated server on a busy host can miss any deadline.
    fn kubectl(&self, line: &str) -> Result<String> {
        retry(line, || Ok(succeed(&mut self.command(line))?.trim().to_owned()))
    }

    /// Waits until kubectl prints `wanted`.
    fn until(&self, line: &str, wanted: &str) -> Result<()> {
        retry(line, || equal(&succeed(&mut self.command(line))?, wanted))
    }

    /// Waits until a script in `pod` prints `wanted`.
    fn until_in(&self, pod: &str, script: &str, wanted: &str) -> Result<()> {
        retry(script, || equal(&succeed(self.command(&format!("exec {pod} -- sh -ec")).arg(script))?, wanted))
    }

    /// Returns a pod's status and events, its log files, and the last messages of containerd and the kernel.
    fn describe(&self, pod: &str) -> String {
        let script = format!(
            "tail -v /var/log/pods/default_{pod}_*/*/* || true
             journalctl --no-pager --output cat --lines 80 --unit containerd
             dmesg | tail -n 40"
        );
        let parts = [self.kubectl(&format!("describe pod {pod}")), self.guest.run(&script)];
        parts.map(|part| part.unwrap_or_else(|error| format!("{error:#}"))).join("\n")
    }

    /// Checks Services, DNS, egress, a node port and a NetworkPolicy.
    fn check_network(&self) -> Result<()> {
        let script = "timeout 60 wget -qO- web.default.svc.cluster.local. | cut -d' ' -f1
                      for server in '' 10.214.0.1; do nslookup -type=a outside.example. $server | grep -o 192.0.2.80; done";
        self.until_in("client", script, "Hello 192.0.2.80 192.0.2.80")?;
        let mut curl = self.netns.command("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--fail",
            "--noproxy",
            "*",
            "--max-time",
            "30",
            "10.214.0.11:30080",
        ]);
        retry("the node port", || succeed(&mut curl))?;
        let client = self.kubectl("get pod client -o jsonpath={.status.podIP}")?;
        self.guest.run(&format!("busybox nc {client} 80"))?;
        self.until_in(
            "deployment/web",
            &format!("nc -w 5 {client} 80 2>&1 | grep -o 'timed out'"),
            "timed out",
        )
    }
}

/// Compares two texts word by word.
fn equal(found: &str, wanted: &str) -> Result<()> {
    ensure!(found.split_whitespace().eq(wanted.split_whitespace()), "found `{found}`, wanted `{wanted}`");
    Ok(())
}

/// The first commands of the README, and its example.
fn install(s: &mut Server) -> Result<()> {
    s.guest.run(&format!(
        "test $(stat -fc %T /sys/fs/cgroup) = cgroup2fs
         install_package
         orlop check
         echo 'ORLOP_FLAGS=\"--eviction-hard memory.available<{EVICTION_THRESHOLD_MIB}Mi --leader-elect-lease-duration 90s\"' >>/etc/orlop/orlop.env
         systemctl enable --now orlop-server"
    ))?;
    fs::write(s.file("kubeconfig"), retry("a kubeconfig", || s.guest.run("orlop kubeconfig -o -"))?)?;
    s.until("get nodes -o name", "node/vm1")?;
    retry("a user to list the node", || {
        s.guest.run("sudo -iu user sh -c 'sudo orlop kubeconfig && /in/kubectl get nodes' | grep '^vm1 '")
    })?;
    // The default timeout of a probe, one second, is too short for an emulated CPU.
    let example = fs::read_to_string(repository().join("docs/examples/web.yaml"))?
        .replace("periodSeconds: 2", "periodSeconds: 15\n            timeoutSeconds: 30");
    fs::write(s.file("web.yaml"), example)?;
    s.kubectl(&format!("apply -f {}", s.file("web.yaml").display()))?;
    s.until("get deployment web -o jsonpath={.status.readyReplicas}", "3")?;
    s.kubectl("scale deployment web --replicas 1")?;
    s.kubectl("apply -f tests/acceptance/tests/guest/workloads.yaml")?;
    s.check_network()
}

fn resources(s: &mut Server) -> Result<()> {
    let uid = s.kubectl("get pod client -o jsonpath={.metadata.uid}")?.replace('-', "?");
    let limits = |wanted: &str| {
        let of_container = "cd /sys/fs/cgroup; cat cpu.max memory.max memory.swap.max";
        s.until_in("client", of_container, &format!("{wanted} 0"))?;
        // systemd resets, at a reload, whatever it does not know about.
        let of_pod = format!("cd /sys/fs/cgroup/kubepods*/*burstable*/*pod{uid}*; cat cpu.max memory.max");
        equal(&s.guest.run(&format!("systemctl daemon-reload; {of_pod}"))?, wanted)?;
        s.until_in("client", of_container, &format!("{wanted} 0"))
    };
    limits("80000 100000 67108864")?;
    for line in ["top node vm1 --no-headers", "top pod client --no-headers"] {
        let top = s.kubectl(line)?;
        let memory = top.split_whitespace().find_map(|word| word.strip_suffix("Mi")?.parse::<u32>().ok());
        let plausible = if line.contains("node") { 50..1536 } else { 0..64 };
        ensure!(memory.is_some_and(|memory| plausible.contains(&memory)), "{top}");
    }
    let container = "get pod client -o jsonpath={.status.containerStatuses[0].containerID}";
    let before = s.kubectl(container)?;
    let resources = json!({"limits": {"cpu": "900m", "memory": "96Mi"}});
    let patch = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
    s.kubectl(&format!("patch pod client --subresource resize -p {patch}"))?;
    s.until("get pod client -o jsonpath={.status.containerStatuses[0].resources.limits.memory}", "96Mi")?;
    limits("90000 100000 100663296")?;
    equal(&s.kubectl(container)?, &before)
}

fn confinement(s: &mut Server) -> Result<()> {
    s.guest.run(
        "grep -x 'nameserver 127.0.0.53' /etc/resolv.conf
         echo 'profile test flags=(attach_disconnected) { file, signal, deny /forbidden w, }' | apparmor_parser --replace",
    )?;
    s.kubectl("apply -f tests/acceptance/tests/guest/confined.yaml")?;
    s.until("get pod confined -o jsonpath={.status.phase}", "Failed")?;
    let default = format!("{} (enforce)", s.default_profile);
    let unconfined = "unconfined mounted written pinned";
    let confined = format!("{default} written {}", if s.is_exempt { "pinned" } else { "" });
    for (container, wanted) in [
        ("unconfined", unconfined),
        ("privileged", unconfined),
        ("unset", if s.is_exempt { unconfined } else { &confined }),
        ("default", &confined),
        ("localhost", "test (enforce)"),
    ] {
        // Not systemd-resolved's stub, which a pod cannot reach.
        let log = s.kubectl(&format!("logs confined -c {container}"))?;
        equal(&log, &format!("{wanted} nameserver 10.214.0.1")).with_context(|| s.describe("confined"))?;
    }
    let oom = "{.status.containerStatuses[?(@.name==\"oom\")].state.terminated['reason','exitCode']}";
    let terminated = s.kubectl(&format!("get pod confined -o jsonpath={oom}"))?;
    // systemd can remove the container's scope before containerd has read the OOM event from it (containerd#8893).
    if s.default_profile.contains("containerd") && terminated == "Error 137" {
        s.guest.run("dmesg | grep 'oom-kill:constraint=CONSTRAINT_MEMCG.*cri-containerd'")?;
    } else {
        equal(&terminated, "OOMKilled 137")?;
    }
    s.until_in("client", "cat /proc/self/attr/current", &default)?;
    s.kubectl("delete pod confined --ignore-not-found").map(drop)
}

fn docker_in_a_pod(s: &mut Server) -> Result<()> {
    s.kubectl("apply -f tests/acceptance/tests/guest/docker.yaml")?;
    s.until("get pod docker -o jsonpath={.status.containerStatuses[*].ready}", "true true")?;
    for container in ["own", "host"] {
        s.until_in(
            &format!("docker -c {container}"),
            "docker exec nested cat /sys/fs/cgroup/memory.max",
            "67108864",
        )?;
    }

    // The nested container of `own` is part of it, and holds 40 MiB.
    let uid = s.kubectl("get pod docker -o jsonpath={.metadata.uid}")?;
    let pod = format!("/sys/fs/cgroup/kubepods/burstable/pod{uid}");
    s.guest.run(&format!("grep -x 67108864 {pod}/*/docker/*/memory.max"))?;
    retry("the usage of the nested container", || {
        let top = s.kubectl("top pod docker --containers --no-headers")?;
        let own = top.lines().find(|line| line.contains(" own ")).unwrap_or_default();
        let memory = own.split_whitespace().find_map(|word| word.strip_suffix("Mi")?.parse::<u32>().ok());
        ensure!(memory.is_some_and(|memory| memory > 40), "{top}");
        Ok(())
    })?;

    let resources = json!({"limits": {"memory": "512Mi"}});
    let patch = json!({"spec": {"containers": [{"name": "own", "resources": resources}]}});
    s.kubectl(&format!("patch pod docker --subresource resize -p {patch}"))?;
    s.until_in("docker -c own", "cat /sys/fs/cgroup/memory.max", "536870912")?;

    // A paused container is in a frozen cgroup.
    s.kubectl("exec docker -c own -- docker pause nested")?;
    s.kubectl("delete pod docker --ignore-not-found")?;
    retry("the pod's cgroups to be removed", || s.guest.run(&format!("test ! -e {pod}"))).map(drop)
}

fn firewall(s: &mut Server) -> Result<()> {
    s.guest.run(
        "nft add table inet marker; systemctl reload nftables; test -z \"$(nft list tables | grep marker)\"",
    )?;
    s.check_network()?;

    let check = s.guest.run(
        "sed -i -E 's/(hook (input|forward) priority [^;]*;)/\\1 policy drop;/' /etc/nftables.conf
         echo 'add rule inet filter input ct state established,related accept
               add rule inet filter input iifname lo accept
               add rule inet filter input tcp dport 6443 accept' >>/etc/nftables.conf
         systemctl reload nftables
         orlop check",
    )?;
    ensure!(
        check.contains("chain inet filter input") && check.contains("chain inet filter forward"),
        "{check}"
    );
    // The rules of the manual.
    let check = s.guest.run(
        "sed -n '/^```nft/,/^```/{/```/!p}' /usr/share/doc/orlop/docs/operating/firewalls.md >>/etc/nftables.conf
         systemctl reload nftables
         orlop check",
    )?;
    ensure!(check.contains("ok       host firewall"), "{check}");
    s.check_network()
}

fn eviction(s: &mut Server) -> Result<()> {
    let summary: serde_json::Value =
        serde_json::from_str(&s.kubectl("get --raw /api/v1/nodes/vm1/proxy/stats/summary")?)?;
    let available =
        summary["node"]["memory"]["availableBytes"].as_u64().context("no memory in the summary")? >> 20;
    let size = available.saturating_sub(u64::from(EVICTION_THRESHOLD_MIB)) + 150;
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", format!("dd if=/dev/zero bs={size}M count=1 | sleep 3600")],
    });
    let spec = json!({"containers": [container], "terminationGracePeriodSeconds": 1});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "greedy"}, "spec": spec});
    fs::write(s.file("greedy.json"), pod.to_string())?;
    s.kubectl(&format!("apply -f {}", s.file("greedy.json").display()))?;
    s.until("get pod greedy -o jsonpath={.status.reason}", "Evicted")?;
    s.until("get node vm1 -o jsonpath={.status.conditions[?(@.type==\"MemoryPressure\")].status}", "True")?;
    s.until("get pod client -o jsonpath={.status.phase}", "Running")?;
    s.kubectl("delete pod greedy --ignore-not-found").map(drop)
}

/// Docker sets the FORWARD policy only if it is the one that enables forwarding, so it starts first.
fn reboot_with_docker(s: &mut Server) -> Result<()> {
    s.until_in("client", "echo before-reboot >/data/file", "")?;
    s.guest.run(
        "mkdir /etc/systemd/system/docker.service.d
         printf '[Unit]\\nBefore=orlop-server.service\\n' >/etc/systemd/system/docker.service.d/first.conf
         systemctl enable docker",
    )?;
    s.guest.shut_down("reboot")?;
    s.guest.power_on()?;
    s.until_in("client", "cat /data/file", "before-reboot")?;
    s.guest.run("journalctl --boot=-1 --unit orlop-server | grep 'stopping all containers'")?;
    s.guest.run("iptables -S FORWARD | grep -x -e '-P FORWARD DROP'; iptables -S DOCKER-USER")?;
    s.check_network()?;
    // Docker has brought containerd, but the node keeps its runtime.
    let runtime = s.kubectl("get node vm1 -o jsonpath={.status.nodeInfo.containerRuntimeVersion}")?;
    ensure!(!runtime.contains("containerd"), "{runtime}");
    s.guest.run("systemctl disable docker; sync").map(drop)
}

fn power_cut(s: &mut Server) -> Result<()> {
    s.until_in("client", "echo before-power-cut >/data/file; sync /data/file", "")?;
    let mut writers = Vec::new();
    for writer in 0..3 {
        let config_map = |n| {
            let name = format!("write-{writer}-{n}");
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"name": name}}).to_string()
        };
        let file = s.file(&format!("writes-{writer}.json"));
        fs::write(&file, (0..3000).map(config_map).collect::<String>())?;
        let mut kubectl = s.command("create --validate=false -o name -f");
        let mut kubectl = Running(kubectl.arg(file).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
        writers.push((BufReader::new(kubectl.0.stdout.take().context("no pipe")?).lines(), kubectl));
    }
    // Containers are being created and deleted, too.
    s.kubectl("rollout restart deployment web")?;
    retry("a second ReplicaSet with a pod", || {
        ensure!(s.kubectl("get pods -l app=web -o name")?.lines().count() > 1, "there is one pod");
        Ok(())
    })?;
    let mut acknowledged = Vec::new();
    for (names, _) in &mut writers {
        acknowledged.extend(names.take(50));
    }
    for (_, kubectl) in &mut writers {
        ensure!(kubectl.0.try_wait()?.is_none(), "a writer has stopped before the power cut");
    }
    s.guest.cut_power();
    for (names, kubectl) in writers {
        drop(kubectl);
        acknowledged.extend(names);
    }

    s.guest.power_on()?;
    let stored = s.kubectl("get configmaps -o jsonpath={.items[*].data.name}")?;
    let stored: BTreeSet<String> = stored.split(' ').map(|name| format!("configmap/{name}")).collect();
    println!("{} writes were acknowledged, {} are stored", acknowledged.len(), stored.len());
    for name in acknowledged {
        let name = name?;
        ensure!(stored.contains(&name), "{name} was acknowledged, and is lost");
    }
    s.until_in("client", "cat /data/file", "before-power-cut")?;
    s.until(
        "get deployment web -o jsonpath={.status['replicas','updatedReplicas','readyReplicas']}",
        "1 1 1",
    )?;
    s.check_network()
}

fn crun_in_a_container(s: &mut Server) -> Result<()> {
    let runtime_is = |s: &Server, name: &str| {
        retry(name, || {
            let runtime = s.kubectl("get node vm1 -o jsonpath={.status.nodeInfo.containerRuntimeVersion}")?;
            ensure!(runtime.starts_with(name), "{runtime}");
            Ok(())
        })
    };

    // Releases up to 0.3.0 leave this file.
    s.guest.run(
        "systemctl stop orlop-server; orlop reset --keep-images
         echo /orlop >/var/lib/orlop/containers/cgroup_root
         start_in_container",
    )?;
    runtime_is(s, "crun://")?;
    s.is_exempt = true;
    confinement(s)?;

    s.is_exempt = false;
    s.guest.run("systemctl stop orlop-container; orlop reset --keep-images; systemctl start orlop-server")?;
    runtime_is(s, "runc://")
}

fn switch_to_containerd(s: &mut Server) -> Result<()> {
    s.kubectl("delete pod client --ignore-not-found")?;
    s.guest.run("orlop stop")?;
    equal(&s.guest.run("systemctl show --value -p ActiveState orlop-server")?, "inactive")?;
    equal(&s.guest.run("orlop reset; traces")?, "")?;
    s.guest.run(
        "start_containerd
         sed -i 's|^ORLOP_FLAGS=\"|&--runtime unix:///run/containerd/containerd.sock --proxy-mode nftables |' /etc/orlop/orlop.env
         systemctl start orlop-server",
    )?;
    retry("the node to use containerd", || {
        let runtime = s.kubectl("get node vm1 -o jsonpath={.status.nodeInfo.containerRuntimeVersion}")?;
        ensure!(runtime.starts_with("containerd://"), "{runtime}");
        Ok(())
    })?;
    s.default_profile = "cri-containerd.apparmor.d";
    s.guest.run("orlop image import busybox.tar")?;
    s.kubectl("apply -f tests/acceptance/tests/guest/workloads.yaml")?;
    s.until_in("client", "cat /data/file", "before-power-cut")?;
    s.guest.run("systemctl list-units 'cri-containerd-*.scope' | grep running; systemctl reload nftables")?;
    s.check_network()
}

fn remove(s: &mut Server) -> Result<()> {
    s.guest.run("DEBIAN_FRONTEND=noninteractive apt-get remove -y orlop; test -d /var/lib/orlop/store")?;
    equal(&s.guest.run("traces")?, "")
}

fn purge(s: &mut Server) -> Result<()> {
    s.guest.run(
        "echo 'orlop orlop/delete-data boolean true' | debconf-set-selections
         DEBIAN_FRONTEND=noninteractive apt-get purge -y orlop",
    )?;
    equal(&s.guest.run("find /etc /usr /var /opt -xdev -name '*orlop*'")?, "")
}
