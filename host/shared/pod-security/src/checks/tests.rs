use super::*;
use serde_json::json;

fn said(level: Level, version: Option<u32>, pod: Value) -> Vec<String> {
    let found = evaluate(Standard { level, version: Version(version) }, &pod);
    found.iter().map(|v| format!("{}: {}", v.reason, v.detail)).collect()
}

fn baseline(spec: Value) -> Vec<String> {
    said(Level::Baseline, None, json!({ "spec": spec }))
}

/// Returns a pod that passes the `restricted` level.
fn restricted_pod() -> Value {
    json!({"spec": {
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "a", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}})
}

#[test]
fn a_plain_pod_passes_baseline_but_not_restricted() {
    let plain = json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
    assert_eq!(said(Level::Baseline, None, plain.clone()), [""; 0]);
    assert_eq!(
        said(Level::Restricted, None, plain),
        [
            r#"allowPrivilegeEscalation != false: containers "a", "b" must set securityContext.allowPrivilegeEscalation=false"#,
            r#"unrestricted capabilities: containers "a", "b" must set securityContext.capabilities.drop=["ALL"]"#,
            r#"runAsNonRoot != true: pod or containers "a", "b" must set securityContext.runAsNonRoot=true"#,
            r#"seccompProfile: pod or containers "a", "b" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost""#,
        ]
    );
    assert_eq!(said(Level::Restricted, None, restricted_pod()), [""; 0]);
}

#[test]
fn baseline_forbids_host_access() {
    let with = |container: Value| {
        let mut container = container;
        container["name"] = json!("a");
        json!({ "containers": [container] })
    };
    for (spec, expected) in [
        (
            json!({"hostNetwork": true, "hostPID": true, "hostIPC": false}),
            "host namespaces: hostNetwork=true, hostPID=true",
        ),
        (json!({"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}), "hostPath volumes: volume \"v\""),
        (
            with(json!({"securityContext": {"capabilities": {"add": ["SYS_ADMIN", "KILL", "NET_RAW"]}}})),
            "non-default capabilities: container \"a\" must not include \"NET_RAW\", \"SYS_ADMIN\" in securityContext.capabilities.add",
        ),
        (
            with(json!({"ports": [{"hostPort": 80}, {"hostPort": 443}]})),
            "hostPort: container \"a\" uses hostPorts 443, 80",
        ),
        (
            with(json!({"livenessProbe": {"httpGet": {"host": "192.0.2.1"}}})),
            "probe or lifecycle host: container \"a\" uses probe or lifecycle host \"192.0.2.1\"",
        ),
        (
            with(json!({"securityContext": {"privileged": true}})),
            "privileged: container \"a\" must not set securityContext.privileged=true",
        ),
        (
            with(json!({"securityContext": {"procMount": "Unmasked"}})),
            "procMount: container \"a\" must not set securityContext.procMount to \"Unmasked\"",
        ),
        (
            json!({"securityContext": {"seLinuxOptions": {"type": "spc_t", "user": "u"}}}),
            "seLinuxOptions: pod set forbidden securityContext.seLinuxOptions: type \"spc_t\"; user may not be set",
        ),
        (
            json!({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}),
            "seccompProfile: pod must not set securityContext.seccompProfile.type to \"Unconfined\"",
        ),
        (
            json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax"}, {"name": "net.ipv4.tcp_rmem"}]}}),
            "forbidden sysctls: kernel.msgmax",
        ),
        (
            with(json!({"securityContext": {"windowsOptions": {"hostProcess": true}}})),
            "hostProcess: container \"a\" must not set securityContext.windowsOptions.hostProcess=true",
        ),
        (
            with(json!({"securityContext": {"appArmorProfile": {"type": "Unconfined"}}})),
            "forbidden AppArmor profile: container \"a\" must not set AppArmor profile type to \"Unconfined\"",
        ),
    ] {
        assert_eq!(baseline(spec), [expected]);
    }
    let key = "container.apparmor.security.beta.kubernetes.io/a";
    let annotated = json!({"metadata": {"annotations": {key: "unconfined"}}, "spec": {}});
    assert_eq!(
        said(Level::Baseline, None, annotated),
        [format!(
            "forbidden AppArmor profile: annotation must not set AppArmor profile type to \"{key}=\"unconfined\"\""
        )]
    );
}

#[test]
fn checks_depend_on_the_version() {
    let sysctl = json!({"spec": {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}}});
    assert_eq!(said(Level::Baseline, Some(31), sysctl.clone()).len(), 1);
    assert_eq!(said(Level::Baseline, Some(32), sysctl).len(), 0);
    let mut unmasked = restricted_pod();
    unmasked["spec"]["hostUsers"] = json!(false);
    unmasked["spec"]["containers"][0]["securityContext"]["procMount"] = json!("Unmasked");
    for (level, version, count) in [
        (Level::Baseline, 34, 1),
        (Level::Baseline, 35, 0),
        (Level::Restricted, 34, 1),
        (Level::Restricted, 35, 1),
    ] {
        assert_eq!(said(level, Some(version), unmasked.clone()).len(), count, "{level:?} {version}");
    }
    let mut root = restricted_pod();
    root["spec"]["containers"][0]["securityContext"]["runAsUser"] = json!(0);
    assert_eq!(said(Level::Restricted, Some(22), root.clone()), [""; 0]);
    assert_eq!(
        said(Level::Restricted, Some(23), root.clone()),
        ["runAsUser=0: container \"a\" must not set runAsUser=0"]
    );
    root["spec"]["hostUsers"] = json!(false);
    assert_eq!(said(Level::Restricted, None, root), [""; 0], "its root is nobody on the host");
    let seccomp = json!({"metadata": {"annotations": {"seccomp.security.alpha.kubernetes.io/pod": "unconfined"}}, "spec": {}});
    assert_eq!(
        said(Level::Baseline, Some(18), seccomp.clone()),
        ["seccompProfile: forbidden annotation seccomp.security.alpha.kubernetes.io/pod=\"unconfined\""]
    );
    assert_eq!(said(Level::Baseline, Some(19), seccomp), [""; 0]);
}

#[test]
fn restricted_limits_volume_types() {
    let mut pod = restricted_pod();
    pod["spec"]["volumes"] = json!([{"name": "a", "emptyDir": {}}, {"name": "b", "hostPath": {"path": "/"}}, {"name": "c", "nfs": {}}]);
    assert_eq!(
        said(Level::Restricted, None, pod.clone()),
        [r#"restricted volume types: volumes "b", "c" use restricted volume types "hostPath", "nfs""#]
    );
    pod["spec"]["volumes"] = Value::Null;
    pod["spec"]["os"] = json!({"name": "windows"});
    pod["spec"]["containers"][0]["securityContext"] = json!({});
    assert_eq!(said(Level::Restricted, None, pod.clone()), [""; 0]);
    assert_eq!(said(Level::Restricted, Some(24), pod).len(), 2);
}
