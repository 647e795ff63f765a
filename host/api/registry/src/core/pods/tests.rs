use super::*;
use orlop_apimachinery::UserInfo;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
}

fn pod(spec: Value) -> Value {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "p", "namespace": "default", "creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": spec});
    Pods.default(&mut pod);
    pod
}

#[track_caller]
fn errors(spec: Value, expected: &[&str]) {
    let found = with(|cx| Pods.validate(cx, &pod(spec)));
    let found: Vec<String> = found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
    assert_eq!(found, expected);
}

#[test]
fn errors_match_upstream() {
    errors(json!({"containers": [{"name": "a", "image": "i"}]}), &[]);
    errors(json!({}), &["spec.containers: Required value"]);
    errors(
        json!({"containers": [{"name": "a"}, {"name": "a", "image": "i"}]}),
        &["spec.containers[0].image: Required value", "spec.containers[1].name: Duplicate value: \"a\""],
    );
    errors(
        json!({"containers": [{"name": "A", "image": "i"}]}),
        &[
            "spec.containers[0].name: Invalid value: \"A\": a lowercase RFC 1123 label must consist of lower case \
           alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  \
           or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')",
        ],
    );
    errors(
        json!({"containers": [{"name": "a", "image": "i", "resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "2"}}}]}),
        &[
            "spec.containers[0].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1",
        ],
    );
    errors(
        json!({"containers": [{"name": "a", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]}),
        &["spec.containers[0].volumeMounts[0].name: Not found: \"v\""],
    );
    errors(
        json!({"restartPolicy": "Sometimes", "containers": [{"name": "a", "image": "i"}]}),
        &[
            "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"Never\", \"OnFailure\"",
        ],
    );
    errors(
        json!({"containers": [{"name": "a", "image": "i", "livenessProbe": {}}]}),
        &["spec.containers[0].livenessProbe: Required value: must specify a handler type"],
    );
    errors(
        json!({"containers": [{"name": "a", "image": "i"}],
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "k", "operator": "In"}]}]}}}}),
        &["spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].\
           matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'"],
    );
    errors(
        json!({"containers": [{"name": "a", "image": "i", "ports": [{"containerPort": 80, "hostPort": 81}]}],
            "hostNetwork": true}),
        &[
            "spec.containers[0].ports[0].hostPort: Invalid value: 81: must match `containerPort` when `hostNetwork` is true",
        ],
    );
}

#[test]
fn label_keys_need_a_selector_without_those_keys() {
    let spread = |constraint: Value| {
        let mut constraint = constraint;
        constraint["topologyKey"] = "zone".into();
        constraint["maxSkew"] = 1.into();
        constraint["whenUnsatisfiable"] = "DoNotSchedule".into();
        json!({"containers": [{"name": "a", "image": "i"}], "topologySpreadConstraints": [constraint]})
    };
    let selector = json!({"matchExpressions": [{"key": "hash", "operator": "In", "values": ["1"]}]});
    errors(spread(json!({"labelSelector": selector, "matchLabelKeys": ["hash"]})), &[]);
    let at = "spec.topologySpreadConstraints[0].matchLabelKeys";
    errors(
        spread(json!({"matchLabelKeys": ["hash"]})),
        &[&format!("{at}: Forbidden: must not be specified when labelSelector is not set")],
    );
    let mut twice = selector.clone();
    twice["matchLabels"] = json!({"hash": "1"});
    let both = "Invalid value: \"hash\": exists in both matchLabelKeys and labelSelector";
    errors(
        spread(json!({"labelSelector": twice, "matchLabelKeys": ["hash"]})),
        &[&format!("{at}[0]: {both}")],
    );
    let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone",
        "labelSelector": twice, "matchLabelKeys": ["hash"], "mismatchLabelKeys": ["hash"]}]}});
    let at = "spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0]";
    errors(
        json!({"containers": [{"name": "a", "image": "i"}], "affinity": affinity}),
        &[
            &format!("{at}[0]: {both}"),
            &format!(
                "{at}.matchLabelKeys[0]: Invalid value: \"hash\": exists in both matchLabelKeys and mismatchLabelKeys"
            ),
        ],
    );
}

#[test]
fn downward_api_errors_match_upstream() {
    let env = |source: Value| {
        json!({"containers": [{"name": "a", "image": "i",
        "env": [{"name": "A", "valueFrom": source}]}]})
    };
    errors(env(json!({"fieldRef": {"fieldPath": "metadata.labels['app']"}})), &[]);
    errors(
        env(json!({"fieldRef": {"fieldPath": "spec.foo"}})),
        &["spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Invalid value: \"spec.foo\": \
           error converting fieldPath: field label not supported: spec.foo"],
    );
    errors(
        env(json!({"fieldRef": {"fieldPath": "status.phase"}})),
        &["spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Unsupported value: \"status.phase\": \
           supported values: \"metadata.name\", \"metadata.namespace\", \"metadata.uid\", \"spec.nodeName\", \
           \"spec.serviceAccountName\", \"status.hostIP\", \"status.hostIPs\", \"status.podIP\", \"status.podIPs\""],
    );
    errors(env(json!({"resourceFieldRef": {"resource": "limits.cpu"}})), &[]);
    errors(
        json!({"containers": [{"name": "a", "image": "i"}], "volumes": [{"name": "v", "configMap": {"name": "c",
            "items": [{"key": "k", "path": "../x"}]}}]}),
        &["spec.volumes[0].configMap.items[0].path: Invalid value: \"../x\": must not contain '..'"],
    );
}

#[test]
fn isolation_settings_are_kept_or_rejected_like_upstream() {
    let with = |extra: Value| {
        let mut spec = json!({"containers": [{"name": "a", "image": "i"}]});
        spec.as_object_mut().unwrap().extend(extra.as_object().cloned().unwrap());
        spec
    };
    // The node decides which of these it supports.
    errors(
        with(json!({"hostUsers": false, "runtimeClassName": "gvisor", "securityContext": {
            "appArmorProfile": {"type": "Localhost", "localhostProfile": "strict"}, "seLinuxOptions": {"level": "s0:c1"},
            "sysctls": [{"name": "net/ipv4/ip_local_port_range", "value": "1 2"}]}})),
        &[],
    );
    errors(
        with(json!({"hostUsers": false, "hostPID": true, "hostNetwork": true})),
        &[
            "spec.hostNetwork: Forbidden: when `hostUsers` is false",
            "spec.HostPID: Forbidden: when `hostUsers` is false",
        ],
    );
    let profile = |profile: Value| with(json!({"securityContext": {"appArmorProfile": profile}}));
    let at = "spec.securityContext.appArmorProfile";
    let unnamed =
        format!("{at}.localhostProfile: Required value: must be set when AppArmor type is Localhost");
    errors(profile(json!({"type": "Localhost"})), &[&unnamed]);
    let named = format!(
        "{at}.localhostProfile: Invalid value: \"x\": can only be set when AppArmor type is Localhost"
    );
    errors(profile(json!({"type": "Unconfined", "localhostProfile": "x"})), &[&named]);
    let sysctls = |names: &[&str], network: bool| {
        let list: Vec<Value> = names.iter().map(|name| json!({"name": name, "value": "1"})).collect();
        with(json!({"hostNetwork": network, "securityContext": {"sysctls": list}}))
    };
    let regex = r"must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
    let at = "spec.securityContext.sysctls";
    let expected = [
        format!("{at}[0].name: Invalid value: \"foo-\": {regex}"),
        format!("{at}[1].name: Invalid value: \"bar..\": {regex}"),
        format!("{at}[3].name: Duplicate value: \"kernel.shmmax\""),
    ];
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    errors(sysctls(&["foo-", "bar..", "kernel.shmmax", "kernel.shmmax"], false), &expected);
    let shared = format!(
        "{at}[0].name: Invalid value: \"net.core.somaxconn\": may not be set when 'hostNetwork' is true"
    );
    errors(sysctls(&["net.core.somaxconn"], true), &[&shared]);
}

#[test]
fn empty_strings_count_as_unset() {
    let pod = pod(json!({"dnsPolicy": "", "schedulerName": "", "restartPolicy": "",
        "containers": [{"name": "a", "image": "i:1", "imagePullPolicy": ""}]}));
    assert_eq!(pod["spec"]["dnsPolicy"], "ClusterFirst");
    assert_eq!(pod["spec"]["schedulerName"], "default-scheduler");
    assert_eq!(pod["spec"]["restartPolicy"], "Always");
    assert_eq!(pod["spec"]["containers"][0]["imagePullPolicy"], "IfNotPresent");
}

#[test]
fn most_pod_spec_fields_are_immutable() {
    let old = pod(json!({"nodeName": "n", "containers": [{"name": "a", "image": "i:1"}]}));
    let mut new = old.clone();
    new["spec"]["containers"][0]["image"] = "i:2".into();
    new["spec"]["tolerations"] = json!([{"key": "k", "operator": "Exists"}]);
    assert_eq!(with(|cx| Pods.validate_update(cx, &new, &old)), Vec::new());
    new["spec"]["containers"][0]["command"] = json!(["x"]);
    let found = with(|cx| Pods.validate_update(cx, &new, &old));
    assert_eq!(found.len(), 1);
    assert!(
        found[0].message.starts_with(
            "Forbidden: pod updates may not change fields other than `spec.containers[*].image`"
        )
    );
}

#[test]
fn warnings_match_upstream() {
    let mut pod = pod(json!({"terminationGracePeriodSeconds": -1, "containers": [{"name": "a", "image": "i",
        "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}],
        "resources": {"limits": {"memory": "100m"}}}]}));
    // A pod gets 1 at once; a template keeps its value, and the warning.
    assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 1);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(-1);
    assert_eq!(
        with(|cx| Pods.warnings(cx, &pod, None)),
        [
            "spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
            "spec.containers[0].resources.requests[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            "spec.containers[0].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            "spec.containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply",
        ]
    );
}

#[track_caller]
fn row(spec: Value, status: Value, expected: [&str; 3]) {
    let mut pod = pod(spec);
    pod["status"] = status;
    let cells = with(|cx| Pods.cells(cx, &pod));
    assert_eq!([&cells[1], &cells[2], &cells[3]], expected);
    assert_eq!(cells.len(), Pods.columns().len());
}

#[test]
fn the_status_column_matches_kubectl() {
    let ended =
        |reason: &str, code: i32| json!({"state": {"terminated": {"reason": reason, "exitCode": code}}});
    row(
        json!({"containers": [{"name": "a"}, {"name": "b"}]}),
        json!({"phase": "Failed", "containerStatuses": [ended("Completed", 0), ended("OOMKilled", 137)]}),
        ["0/2", "OOMKilled", "0"],
    );
    let two = || json!({"containers": [{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]});
    row(two(), json!({"phase": "Pending"}), ["0/2", "Pending", "0"]);
    row(
        two(),
        json!({"phase": "Running", "containerStatuses": [
            {"name": "a", "ready": true, "restartCount": 0, "state": {"running": {}}},
            {"name": "b", "ready": false, "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
             "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-01-01T00:59:55Z"}}}]}),
        ["1/2", "CrashLoopBackOff", "3 (5s ago)"],
    );
    row(
        two(),
        json!({"phase": "Succeeded", "containerStatuses": [
            {"name": "a", "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}},
            {"name": "b", "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}]}),
        ["0/2", "Completed", "0"],
    );
    row(
        two(),
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [
            {"name": "a", "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}},
            {"name": "b", "ready": true, "restartCount": 0, "state": {"running": {}}}]}),
        ["1/2", "Running", "0"],
    );
    row(
        two(),
        json!({"phase": "Failed", "containerStatuses": [
            {"name": "a", "restartCount": 0, "state": {"terminated": {"exitCode": 137, "signal": 9}}}]}),
        ["0/2", "Signal:9", "0"],
    );
    row(two(), json!({"phase": "Failed", "reason": "Evicted"}), ["0/2", "Evicted", "0"]);
    let init = || {
        json!({"initContainers": [{"name": "x", "image": "i"}, {"name": "y", "image": "i"}],
        "containers": [{"name": "a", "image": "i"}]})
    };
    row(
        init(),
        json!({"phase": "Pending", "initContainerStatuses": [
            {"name": "x", "restartCount": 0, "state": {"terminated": {"exitCode": 0}}},
            {"name": "y", "restartCount": 0, "state": {"running": {}}}]}),
        ["0/1", "Init:1/2", "0"],
    );
    row(
        init(),
        json!({"phase": "Pending", "initContainerStatuses": [
            {"name": "x", "restartCount": 2, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}),
        ["0/1", "Init:CrashLoopBackOff", "2"],
    );
    row(
        init(),
        json!({"phase": "Pending", "initContainerStatuses": [
            {"name": "x", "restartCount": 0, "state": {"terminated": {"exitCode": 3, "reason": "Error"}}}]}),
        ["0/1", "Init:Error", "0"],
    );
    let sidecar = json!({"initContainers": [{"name": "s", "image": "i", "restartPolicy": "Always"}],
        "containers": [{"name": "a", "image": "i"}]});
    row(
        sidecar,
        json!({"phase": "Running", "conditions": [{"type": "Initialized", "status": "True"}],
            "initContainerStatuses": [{"name": "s", "ready": true, "started": true, "restartCount": 1, "state": {"running": {}}}],
            "containerStatuses": [{"name": "a", "ready": true, "restartCount": 2, "state": {"running": {}}}]}),
        ["2/2", "Running", "3"],
    );
    let mut gone = pod(two());
    gone["metadata"]["deletionTimestamp"] = "2026-01-01T00:59:00Z".into();
    gone["status"] = json!({"phase": "Running"});
    assert_eq!(with(|cx| Pods.cells(cx, &gone))[2], "Terminating");
    assert_eq!(with(|cx| Pods.cells(cx, &gone))[4], "60m");
}
