use super::*;
use crate::cri::{Capability, ContainerSecurityContext, KeyValue, LinuxContainerResources, Mount};

fn host() -> HostFacts {
    // Everything but CAP_SYS_RESOURCE, as in many virtual machines.
    HostFacts {
        cgroups: Version::V1,
        capabilities: 0x1ff_feff_ffff,
        oom_score_adj: 0,
        limits_huge_pages: true,
        limits_swap: true,
        kernel: (6, 1),
    }
}

fn image() -> RunConfig {
    RunConfig {
        env: vec!["PATH=/bin".into(), "A=image".into()],
        entrypoint: vec!["/entry".into()],
        cmd: vec!["default".into()],
        working_dir: "/srv".into(),
        ..Default::default()
    }
}

fn spec_of(config: &ContainerConfig, host: &HostFacts) -> Value {
    spec_with_image(config, &image(), host)
}

fn spec_with_image(config: &ContainerConfig, image: &RunConfig, host: &HostFacts) -> Value {
    let user = ContainerUser { uid: 5, gid: 6, supplemental_groups: vec![6, 7] };
    build(&SpecInput {
        config,
        image,
        user: &user,
        rootfs: Path::new("/c/rootfs"),
        cgroup_path: "/orlop/pod1/c1",
        hostname: "pod-1",
        shm: Some(Path::new("/s/shm")),
        files: &[("/s/resolv.conf".into(), "/etc/resolv.conf")],
        pid_of: 42,
        host_devices: &[],
        devices: &[],
        seccomp_profile: None,
        host,
    })
    .unwrap()
}

#[test]
fn plain_container() {
    let config = ContainerConfig {
        args: vec!["given".into()],
        envs: vec![KeyValue { key: "A".into(), value: "pod".into() }],
        mounts: vec![Mount {
            container_path: "/data".into(),
            host_path: "/v".into(),
            readonly: true,
            ..Default::default()
        }],
        resources: LinuxContainerResources {
            cpu_shares: 102,
            cpu_quota: 20_000,
            cpu_period: 100_000,
            memory_limit_in_bytes: 1 << 26,
            oom_score_adj: 900,
            ..Default::default()
        },
        ..Default::default()
    };
    insta::assert_json_snapshot!(spec_of(&config, &host()));
}

#[test]
fn privileged_container() {
    let config = ContainerConfig {
        command: vec!["sh".into()],
        tty: true,
        security_context: ContainerSecurityContext {
            privileged: true,
            readonly_rootfs: true,
            namespace_options: crate::cri::NamespaceOption { pid: NamespaceMode::Pod, ..Default::default() },
            ..Default::default()
        },
        mounts: vec![Mount {
            container_path: "/dev/shm".into(),
            host_path: "/own".into(),
            propagation: MountPropagation::Bidirectional,
            ..Default::default()
        }],
        ..Default::default()
    };
    insta::assert_json_snapshot!(spec_of(&config, &HostFacts { cgroups: Version::V2, ..host() }));
}

#[test]
fn swap_and_oom_settings() {
    let resources = |host: HostFacts, memory, swap| {
        let config = ContainerConfig {
            resources: LinuxContainerResources {
                memory_limit_in_bytes: memory,
                memory_swap_limit_in_bytes: swap,
                ..Default::default()
            },
            ..Default::default()
        };
        let all = spec_of(&config, &host)["linux"]["resources"].clone();
        (all["memory"].clone(), all["unified"].clone())
    };
    let v2 = || HostFacts { cgroups: Version::V2, ..host() };
    assert_eq!(resources(host(), 100, 0), (json!({"limit": 100, "swap": 100}), Value::Null));
    assert_eq!(resources(host(), 100, 150), (json!({"limit": 100, "swap": 150}), Value::Null));
    assert_eq!(resources(host(), 0, 0), (Value::Null, Value::Null));
    let without = |host| HostFacts { limits_swap: false, ..host };
    assert_eq!(resources(without(host()), 100, 0).0, json!({"limit": 100}));
    let both = json!({"memory.oom.group": "1", "memory.swap.max": "0"});
    assert_eq!(resources(v2(), 100, 0), (json!({"limit": 100}), both.clone()));
    assert_eq!(resources(v2(), 0, 0), (Value::Null, both));
    assert_eq!(resources(without(v2()), 0, 0).1, json!({"memory.oom.group": "1"}));
}

#[test]
fn capabilities_are_added_and_dropped() {
    let caps = |add: &[&str], drop: &[&str]| {
        let own = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect();
        let config = ContainerConfig {
            security_context: ContainerSecurityContext {
                capabilities: Capability { add_capabilities: own(add), drop_capabilities: own(drop) },
                ..Default::default()
            },
            ..Default::default()
        };
        capabilities(&config, &host())
    };
    assert_eq!(caps(&[], &[]).unwrap().len(), 14);
    assert_eq!(caps(&["NET_BIND_SERVICE"], &["ALL"]).unwrap(), ["CAP_NET_BIND_SERVICE"]);
    assert!(caps(&["cap_net_admin"], &[]).unwrap().contains(&"CAP_NET_ADMIN"));
    assert!(!caps(&[], &["NET_RAW"]).unwrap().contains(&"CAP_NET_RAW"));
    let all = caps(&["ALL"], &["NET_RAW"]).unwrap();
    assert_eq!(all.len(), 39, "all but the one dropped and the one that the host lacks");
    assert!(caps(&["NOPE"], &[]).is_err());
    assert_eq!(caps(&[], &["NET_RAW", "SYS_MOUNT"]).unwrap().len(), 13);
}

#[test]
fn commands_combine_as_in_kubernetes() {
    let words = |command: &[&str], args: &[&str]| {
        let own = |w: &[&str]| w.iter().map(|n| (*n).to_owned()).collect();
        let config = ContainerConfig { command: own(command), args: own(args), ..Default::default() };
        arguments(&config, &image()).unwrap().join(" ")
    };
    assert_eq!(words(&[], &[]), "/entry default");
    assert_eq!(words(&[], &["x"]), "/entry x");
    assert_eq!(words(&["c"], &[]), "c");
    assert_eq!(words(&["c"], &["x"]), "c x");
    assert!(arguments(&ContainerConfig::default(), &RunConfig::default()).is_err());
}

#[test]
fn an_empty_entrypoint_is_none() {
    let cleared = RunConfig { entrypoint: vec![String::new()], ..image() };
    let with_args = ContainerConfig { args: vec!["x".into()], ..Default::default() };
    assert_eq!(arguments(&ContainerConfig::default(), &cleared).unwrap(), ["default"]);
    assert_eq!(arguments(&with_args, &cleared).unwrap(), ["x"]);

    let nothing = RunConfig { cmd: Vec::new(), ..cleared };
    assert!(arguments(&ContainerConfig::default(), &nothing).is_err());
}

#[test]
fn a_variable_without_a_value_is_unset() {
    let env = ["PATH=/bin", "DEBUG", "HOSTNAME", "A", "EMPTY=", "", "=nameless"].map(str::to_owned).into();
    let envs = vec![KeyValue { key: "A".into(), value: "pod".into() }];

    let config = ContainerConfig { envs, ..Default::default() };
    let spec = spec_with_image(&config, &RunConfig { env, ..image() }, &host());
    assert_eq!(spec["process"]["env"], json!(["PATH=/bin", "A=pod", "EMPTY="]));
}

#[test]
fn oom_scores_are_only_raised() {
    assert_eq!(host().possible_oom_score_adj(-997), 0);
    assert_eq!(host().possible_oom_score_adj(1000), 1000);
    let able = HostFacts { capabilities: u64::MAX, ..host() };
    assert_eq!(able.possible_oom_score_adj(-997), -997);
}

#[test]
fn a_read_only_root_includes_the_files_of_the_sandbox() {
    for (readonly_rootfs, access) in [(true, "ro"), (false, "rw")] {
        let security_context = ContainerSecurityContext { readonly_rootfs, ..Default::default() };
        let spec = spec_of(&ContainerConfig { security_context, ..Default::default() }, &host());

        let mounts = spec["mounts"].as_array().unwrap();
        let file = mounts.iter().find(|mount| mount["destination"] == "/etc/resolv.conf").unwrap();
        assert_eq!(file["options"], json!(["rbind", "rprivate", access]));
    }
}
