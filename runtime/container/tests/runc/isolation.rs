//! Tests the isolation of containers (sysctls, system calls and swap), and that a pod leaves no kernel state behind.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use orlop_container::cgroups::Version;
use orlop_container::cri::*;
use serde_json::json;

use crate::support::{Compression, Fixture, TIMEOUT, TarEntry, busybox_layer, file, parts, shell, tar};

/// Returns the directories of a cgroup in all hierarchies.
fn cgroup_directories(path: &str) -> Vec<String> {
    let hierarchies = std::fs::read_dir("/sys/fs/cgroup").unwrap().flatten().map(|e| e.path());
    let all = hierarchies.chain([Path::new("/sys/fs/cgroup").to_owned()]);
    all.map(|h| h.join(path.trim_start_matches('/')))
        .filter(|p| p.exists())
        .map(|p| p.display().to_string())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn sysctls_affect_only_the_pod() {
    let f = Fixture::new().await;
    let with = |name: &str, sysctls: &[(&str, &str)]| {
        let mut pod = f.pod(name);
        pod.sysctls = sysctls.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        pod
    };
    let own = [("kernel.shm_rmid_forced", "1"), ("net/ipv4/ip_local_port_range", "2000 3000")];
    let pod = f.runtime.run_pod_sandbox(with("own", &own)).await.unwrap();
    let script = "cat /proc/sys/kernel/shm_rmid_forced /proc/sys/net/ipv4/ip_local_port_range";
    let id = f.run_container(&pod, shell("main", script)).await;
    assert_eq!(f.wait_exit(&id).await.exit_code, 0);
    assert_eq!(f.log_text(&id).await, "1\n2000\t3000\n");

    // Use the current value, so that a failure of this test does not change the host.
    let value = std::fs::read_to_string("/proc/sys/vm/swappiness").unwrap();
    for name in ["vm.swappiness", "vm/swappiness", "net/../vm/swappiness"] {
        let error = f.runtime.run_pod_sandbox(with("others", &[(name, value.trim())])).await.unwrap_err();
        assert!(error.to_string().contains("sysctl"), "{name}: {error}");
        assert_eq!(cgroup_directories(&format!("{}/poduid-others", f.name)), Vec::<String>::new(), "{name}");
    }
    let mut on_host = with("host", &[("net.ipv4.ip_local_port_range", "2000 3000")]);
    on_host.security_context.namespace_options.network = NamespaceMode::Node;
    let error = f.runtime.run_pod_sandbox(on_host).await.unwrap_err();
    assert!(error.to_string().contains("have its own Net namespace"), "{error}");
}

/// Makes harmless system calls and prints the error of each.
const PROBE: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
#define TRY(name, ...) errno = 0; syscall(__VA_ARGS__); printf(name "=%d\n", errno);
int main(void) {
  TRY("clone3", 435, 0, 0)
  TRY("io_uring_setup", 425, 0, 0)
  TRY("keyctl", SYS_keyctl, 0, 0, 0)
  TRY("unshare", SYS_unshare, 0x10000000)
  TRY("socket_alg", SYS_socket, 38, 5, 0)
  TRY("socket_vsock", SYS_socket, 40, 1, 0)
  TRY("socket_inet", SYS_socket, 2, 1, 0)
  TRY("socket_netlink", SYS_socket, 16, 3, 0)
  TRY("personality_odd", SYS_personality, 0x40000)
  TRY("personality_ask", SYS_personality, 0xffffffff)
  TRY("clock_adjtime", SYS_clock_adjtime, 0, 0)
  TRY("get_mempolicy", SYS_get_mempolicy, 0, 0, 0, 0, 0)
  TRY("ptrace", SYS_ptrace, 0, 0, 0, 0)
  return 0;
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn system_calls_are_filtered_like_in_containerd() {
    let f = Fixture::new().await;
    let (source, program) = (f.directory.path().join("probe.c"), f.directory.path().join("probe"));
    std::fs::write(&source, PROBE).unwrap();
    let built = Command::new("cc").arg("-static").arg("-o").arg(&program).arg(&source).status();
    assert!(built.expect("a C compiler is installed").success());
    let program = std::fs::read(&program).unwrap();
    let layer = tar(&[TarEntry { mode: 0o755, ..file("probe", &program) }]);
    f.import("probe:test", &parts(&[layer], Compression::Gzip, json!({"Cmd": ["/probe"]}))).await;
    let pod = f.run_pod("filtered").await;
    let errors = async |name: &str, seccomp: SecurityProfile, added: &[&str]| -> BTreeMap<String, i32> {
        let mut config = shell(name, "");
        config.image = ImageSpec::new("docker.io/library/probe:test");
        config.command = Vec::new();
        config.security_context.seccomp = seccomp;
        config.security_context.capabilities.add_capabilities =
            added.iter().map(|a| (*a).to_owned()).collect();
        let id = f.run_container(&pod, config).await;
        assert_eq!(f.wait_exit(&id).await.exit_code, 0);
        let text = f.log_text(&id).await;
        text.lines()
            .filter_map(|l| l.split_once('=').map(|(n, e)| (n.to_owned(), e.parse().unwrap())))
            .collect()
    };
    let plain = errors("plain", SecurityProfile::RuntimeDefault, &[]).await;
    let expected = [
        ("clone3", libc::ENOSYS),
        ("io_uring_setup", libc::EPERM),
        ("keyctl", libc::EPERM),
        ("unshare", libc::EPERM),
        ("socket_alg", libc::EPERM),
        ("socket_vsock", libc::EPERM),
        ("socket_inet", 0),
        ("socket_netlink", 0),
        ("personality_odd", libc::EPERM),
        ("personality_ask", 0),
        ("clock_adjtime", libc::EFAULT),
        ("get_mempolicy", libc::EPERM),
        ("ptrace", 0),
    ];
    assert_eq!(plain, BTreeMap::from(expected.map(|(name, error)| (name.to_owned(), error))));
    let admin = errors("admin", SecurityProfile::RuntimeDefault, &["SYS_ADMIN", "SYS_NICE"]).await;
    assert_eq!((admin["clone3"], admin["get_mempolicy"], admin["keyctl"]), (libc::EINVAL, 0, libc::EPERM));
    let free = errors("free", SecurityProfile::Unconfined, &[]).await;
    assert_eq!((free["clone3"], free["get_mempolicy"], free["personality_odd"]), (libc::EINVAL, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn swap_is_disabled_and_cgroups_are_removed() {
    let f = Fixture::new().await;
    let pod = f.run_pod("brief").await;
    let of_pod = format!("{}/poduid-brief", f.name);
    let mut config = shell("main", "sleep 1000");
    config.resources.memory_limit_in_bytes = 64 << 20;
    let id = f.run_container(&pod, config).await;
    let cgroups = f.runtime.cgroups();
    let (file, value) = match cgroups.version() {
        Version::V1 => ("memory.memsw.limit_in_bytes", "67108864"),
        Version::V2 => ("memory.swap.max", "0"),
    };
    if cgroups.limits_swap(&of_pod) {
        let directory = cgroups.directory("memory", &format!("{of_pod}/{id}")).unwrap();
        assert_eq!(std::fs::read_to_string(directory.join(file)).unwrap().trim(), value);
    }
    let mut config = shell("broken", "");
    config.command = vec!["/no/such/program".to_owned()];
    let broken = f.runtime.create_container(&pod, config).await.unwrap();
    f.runtime.start_container(&broken).await.unwrap_err();
    assert_eq!(cgroup_directories(&format!("{of_pod}/{broken}")), Vec::<String>::new());
    assert!(!cgroup_directories(&of_pod).is_empty());
    f.runtime.remove_pod_sandbox(&pod).await.unwrap();
    assert_eq!(cgroup_directories(&of_pod), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn real_time_signals_stop_containers() {
    let f = Fixture::new().await;
    let run = json!({"Cmd": ["sh"], "StopSignal": "SIGRTMIN+3"});
    f.import("signal:test", &parts(&[busybox_layer()], Compression::Gzip, run)).await;
    let pod = f.run_pod("signals").await;
    let script = "trap 'exit 7' 37; trap 'exit 8' 64; echo up; while true; do sleep 0.05; done";
    let mut of_image = shell("image", script);
    of_image.image = ImageSpec::new("docker.io/library/signal:test");
    let of_pod = ContainerConfig { stop_signal: "SIGRTMAX".to_owned(), ..shell("pod", script) };
    for (config, name, code) in [(of_image, "SIGRTMIN+3", 7), (of_pod, "SIGRTMAX", 8)] {
        let id = f.run_container(&pod, config).await;
        crate::support::until("it is up", || async { f.log(&id).await.contains("up").then_some(()) }).await;
        f.runtime.stop_container(&id, TIMEOUT).await.unwrap();
        let ended = f.runtime.container_status(&id).await.unwrap();
        assert_eq!((ended.stop_signal.as_str(), ended.exit_code), (name, code));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numeric_names_in_an_image_change_no_id() {
    let f = Fixture::new().await;
    let accounts =
        tar(&[file("etc/passwd", b"1000:x:0:0::/:/bin/sh\n"), file("etc/group", b"3000:x:0:\n4000:x:0:\n")]);
    f.import("digits:1", &parts(&[busybox_layer(), accounts], Compression::Plain, json!({}))).await;
    let pod = f.run_pod("digits").await;
    let ids = "echo $(id -u) $(id -G)";
    let mut config =
        ContainerConfig { image: ImageSpec::new("digits:1"), ..shell("main", &format!("{ids}; sleep 1000")) };
    let context = &mut config.security_context;
    (context.run_as_user, context.run_as_group, context.supplemental_groups) =
        (Some(1000), Some(3000), vec![4000]);
    let id = f.run_container(&pod, config).await;
    let done = f.runtime.exec_sync(&id, ["sh", "-c", ids].map(str::to_owned).into(), TIMEOUT).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&done.stdout), "1000 3000 4000\n");
    let logged = crate::support::until("the log", || async {
        Some(f.log_text(&id).await).filter(|log| !log.is_empty())
    });
    assert_eq!(logged.await, "1000 3000 4000\n");
}
