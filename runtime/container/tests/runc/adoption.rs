//! Tests restarts of the host process and the death of shims.

use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orlop_container::cri::*;
use orlop_container::{RuncRuntime, RuntimeError};

use crate::support::*;

const HOST_DIRECTORY: &str = "ORLOP_TEST_HOST_DIRECTORY";

/// Not a real test: this is the host process that [`a_new_host_adopts_the_pods_of_a_killed_one`] starts and kills.
#[tokio::test(flavor = "multi_thread")]
async fn fake_host() {
    let Some(directory) = std::env::var_os(HOST_DIRECTORY) else { return };
    let directory = Path::new(&directory);
    let name = directory.file_name().unwrap().to_str().unwrap();
    let runtime = RuncRuntime::open(config_in(directory, name)).await.unwrap();
    let pod = PodSandboxConfig {
        metadata: PodSandboxMetadata {
            name: "adopted".into(),
            uid: "uid-adopted".into(),
            namespace: "default".into(),
            attempt: 0,
        },
        log_directory: directory.join("logs"),
        ..Default::default()
    };
    let pod = runtime.run_pod_sandbox(pod).await.unwrap();
    let wait = "until test -e /tmp/end; do echo tick; sleep 0.05; done; echo last; exit 6";
    for (container, script) in [("stays", "while true; do echo tick; sleep 0.05; done"), ("ends", wait)] {
        let id = runtime.create_container(&pod, shell(container, script)).await.unwrap();
        runtime.start_container(&id).await.unwrap();
    }
    runtime.create_container(&pod, shell("waits", "true")).await.unwrap();
    // A sandbox that was being created when the host died.
    std::fs::create_dir_all(directory.join("root/sandboxes/half")).unwrap();
    std::fs::create_dir_all(directory.join("root/containers/half/rootfs")).unwrap();
    std::fs::write(directory.join("ready"), "").unwrap();
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_host_adopts_the_pods_of_a_killed_one() {
    let f = Fixture::new().await;
    let (directory, name) = f.leave().await;
    let mut host = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "adoption::fake_host", "--nocapture"])
        .env(HOST_DIRECTORY, directory.path())
        .env("ORLOP_SHIM", shim())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap();
    until("the host is up", || {
        assert!(host.try_wait().unwrap().is_none(), "the fake host ended");
        let there = directory.path().join("ready").exists();
        async move { there.then_some(()) }
    })
    .await;
    let config = config_in(directory.path(), &name);
    let in_use = RuncRuntime::open(config.clone()).await.err().unwrap();
    assert!(matches!(in_use, RuntimeError::FailedPrecondition(_)), "{in_use}");
    host.kill().unwrap();
    host.wait().unwrap();

    // The containers keep running without a host: one writes its log, and the other exits.
    let log = |container: &str| {
        std::fs::read_to_string(directory.path().join(format!("logs/{container}/0.log"))).unwrap()
    };
    let before = log("stays").len();
    until("the log grows", || async { (log("stays").len() > before + 200).then_some(()) }).await;
    let ends = std::fs::read_dir(directory.path().join("root/containers")).unwrap().flatten().find_map(|c| {
        let text = std::fs::read_to_string(c.path().join("container.json")).ok()?;
        text.contains("\"name\":\"ends\"").then(|| c.path())
    });
    let ends = ends.unwrap();
    std::fs::write(ends.join("rootfs/tmp/end"), "").unwrap();
    until("the end is recorded", || async { ends.join("exit").exists().then_some(()) }).await;

    let runtime = RuncRuntime::open(config.clone()).await.unwrap();
    let pods = runtime.list_pod_sandbox(PodSandboxFilter::default()).await.unwrap();
    assert_eq!(pods.len(), 1);
    assert_eq!((pods[0].state, pods[0].metadata.name.as_str()), (PodSandboxState::Ready, "adopted"));
    let all = runtime.list_containers(ContainerFilter::default()).await.unwrap();
    let id = |name: &str| all.iter().find(|c| c.metadata.name == name).unwrap().id.clone();
    let ended = runtime.container_status(&id("ends")).await.unwrap();
    assert_eq!((ended.state, ended.exit_code, ended.reason.as_str()), (ContainerState::Exited, 6, "Error"));
    assert!(log("ends").ends_with("stdout F last\n"));
    let stays = runtime.container_status(&id("stays")).await.unwrap();
    assert_eq!(stays.state, ContainerState::Running);
    let on_disk =
        std::fs::read_to_string(directory.path().join("root/containers").join(&stays.id).join("started"))
            .unwrap();
    assert_eq!(
        on_disk.trim(),
        format!("{} {}", stays.pid, stays.started_at),
        "the same process, not a new one"
    );
    assert!(!directory.path().join("root/sandboxes/half").exists());
    assert!(!directory.path().join("root/containers/half").exists());
    // The created container can be started, and the running one can be reached and stopped.
    runtime.start_container(&id("waits")).await.unwrap();
    assert_eq!(wait_exit(&runtime, &id("waits")).await.exit_code, 0);
    let done = runtime.exec_sync(&stays.id, vec!["/bin/echo".into(), "hi".into()], TIMEOUT).await.unwrap();
    assert_eq!(done.stdout, b"hi\n");
    runtime.stop_container(&stays.id, std::time::Duration::ZERO).await.unwrap();
    runtime.remove_pod_sandbox(&pods[0].id).await.unwrap();
    assert!(runtime.list_containers(ContainerFilter::default()).await.unwrap().is_empty());
    drop(runtime);
    cleanup(&config, directory.path());
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_a_shim_kills_its_pod() {
    let f = Fixture::new().await;
    let pod = f.run_pod("orphan").await;
    let other = f.run_pod("other").await;
    let id = f.run_container(&pod, shell("main", "sleep 1000")).await;
    let safe = f.run_container(&other, shell("main", "sleep 1000")).await;
    let pid = f.runtime.container_status(&id).await.unwrap().pid;
    let mut events = f.runtime.get_container_events();
    kill(Pid::from_raw(shim_pid(&f.config.run, &pod)), Signal::SIGKILL).unwrap();
    loop {
        let event = next_event(&mut events).await;
        if event.is_sandbox() && event.container_event_type == ContainerEventType::Stopped {
            assert_eq!(event.pod_sandbox_id, pod);
            break;
        }
    }
    assert_eq!(f.runtime.pod_sandbox_status(&pod).await.unwrap().state, PodSandboxState::NotReady);
    let status = f.runtime.container_status(&id).await.unwrap();
    assert_eq!((status.state, status.exit_code), (ContainerState::Exited, 137));
    until("its process is gone", || async { (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()) })
        .await;
    assert!(f.runtime.create_container(&pod, shell("late", "true")).await.is_err());
    assert_eq!(f.runtime.container_status(&safe).await.unwrap().state, ContainerState::Running);
    // The pod is recreated next to the dead sandbox, in the same cgroup.
    let mut again = f.pod("orphan");
    again.metadata.attempt = 1;
    let again = f.runtime.run_pod_sandbox(again).await.unwrap();
    let id = f.run_container(&again, shell("main", "sleep 1000")).await;
    f.runtime.remove_pod_sandbox(&pod).await.unwrap();
    assert_eq!(f.runtime.container_status(&id).await.unwrap().state, ContainerState::Running);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shim_that_died_while_the_host_was_down_is_detected() {
    let f = Fixture::new().await;
    let pod = f.run_pod("unseen").await;
    let id = f.run_container(&pod, shell("main", "sleep 1000")).await;
    let pid = f.runtime.container_status(&id).await.unwrap().pid;
    let (directory, name) = f.leave().await;
    let shim = shim_pid(&directory.path().join("run"), &pod);
    kill(Pid::from_raw(shim), Signal::SIGKILL).unwrap();
    // The driver was dropped with the fixture, but its lock is released only when its last task ends.
    let config = config_in(directory.path(), &name);
    let runtime = until("the driver's lock is free", || async {
        match RuncRuntime::open(config.clone()).await {
            Ok(runtime) => Some(runtime),
            Err(RuntimeError::FailedPrecondition(_)) => None,
            Err(other) => panic!("{other}"),
        }
    })
    .await;
    assert_eq!(runtime.pod_sandbox_status(&pod).await.unwrap().state, PodSandboxState::NotReady);
    assert_eq!(runtime.container_status(&id).await.unwrap().state, ContainerState::Exited);
    until("its process is gone", || async { (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()) })
        .await;
    runtime.remove_pod_sandbox(&pod).await.unwrap();
    drop(runtime);
    cleanup(&config, directory.path());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shim_lets_its_containers_finish_after_sigterm() {
    let f = Fixture::new().await;
    let pod = f.run_pod("reboot").await;
    let id = f.run_container(&pod, shell("db", "until test -e /tmp/done; do sleep 0.05; done")).await;
    kill(Pid::from_raw(shim_pid(&f.config.run, &pod)), Signal::SIGTERM).unwrap();
    // The shim handles signals before requests.
    let _ = f.runtime.exec_sync(&id, ["sh", "-c", ": > /tmp/done"].map(str::to_owned).into(), TIMEOUT).await;
    assert_eq!(f.wait_exit(&id).await.exit_code, 0);
    until("the shim exits, or the reboot would wait for it", || async {
        (f.runtime.pod_sandbox_status(&pod).await.unwrap().state == PodSandboxState::NotReady).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_with_a_corrupt_record_are_killed_and_removed() {
    let f = Fixture::new().await;
    let mut all = Vec::new();
    for name in ["container", "sandbox", "intact"] {
        let pod = f.run_pod(name).await;
        let id = f.run_container(&pod, shell("main", "sleep 1000")).await;
        all.push((f.runtime.container_status(&id).await.unwrap().pid, pod, id));
    }
    let (directory, name) = f.leave().await;
    let root = directory.path().join("root");
    let (container, sandbox) =
        (root.join("containers").join(&all[0].2), root.join("sandboxes").join(&all[1].1));
    for file in
        [container.join("container.json"), container.join("config.json"), sandbox.join("sandbox.json")]
    {
        std::fs::write(file, "").unwrap();
    }
    let config = config_in(directory.path(), &name);
    let runtime = until("the driver's lock is free", || async {
        match RuncRuntime::open(config.clone()).await {
            Err(RuntimeError::FailedPrecondition(_)) => None,
            opened => Some(opened.unwrap()),
        }
    })
    .await;
    let left = runtime.list_containers(ContainerFilter::default()).await.unwrap();
    assert_eq!(
        left.iter().map(|c| (&c.id, c.state)).collect::<Vec<_>>(),
        [(&all[2].2, ContainerState::Running)]
    );
    assert!(!container.exists() && !sandbox.exists());
    let is_gone = |pid: i32| !Path::new(&format!("/proc/{pid}/ns/mnt")).exists();
    until("their processes are gone", || async { (is_gone(all[0].0) && is_gone(all[1].0)).then_some(()) })
        .await;
    // Only the record referred to the pod's cgroup, which the pod's next sandbox would take over.
    runtime.cgroups().remove(&format!("/{name}/poduid-sandbox")).unwrap();
    drop(runtime);
    cleanup(&config, directory.path());
}
