//! Seeded pods that combine volumes, spellings of paths, security contexts and other settings.

use super::scenario::{HOST, IMAGE, Scenario, WAIT, config_map, probe_command, secret};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

const PREPARE_HOST: &str = "mkdir -p dir/sub owned; echo text > dir/a; echo text > file; \
    ln -s dir link; ln -s sub dir/inside; ln -s $PWD/dir/sub dir/absolute; chown 7:8 owned; chmod 2750 owned";

struct Random(StdRng);

impl Random {
    /// Returns one item of a JSON array.
    fn pick(&mut self, choices: &Value) -> Value {
        let count = choices.as_array().map_or(1, Vec::len);
        choices[self.0.random_range(0..count)].clone()
    }

    /// Sets each field of `choices` with a probability, to one of its values.
    fn fill(&mut self, object: &mut Value, probability: f64, choices: &Value) {
        for (field, values) in choices.as_object().into_iter().flatten() {
            if self.0.random_bool(probability) {
                object[field] = self.pick(values);
            }
        }
    }
}

pub(super) fn scenario(seed: u64) -> Scenario {
    let random = &mut Random(StdRng::seed_from_u64(seed));
    let volumes: Vec<Value> = (0..random.0.random_range(1..5)).map(|index| volume(random, index)).collect();

    let mut spec =
        json!({"restartPolicy": "Never", "containers": [container(random, "main", &volumes, WAIT)]});
    if random.0.random_bool(0.3) {
        spec["initContainers"] = json!([container(random, "init", &volumes, "")]);
    }
    if random.0.random_bool(0.2) {
        // Its name sorts before that of the first container. Its subPaths would race with that container's listing.
        let mut second = container(random, "helper", &volumes, WAIT);
        second["volumeMounts"] = json!([]);
        second["terminationMessagePath"] = Value::Null;
        spec["containers"] = json!([spec["containers"][0], second]);
    }
    spec["volumes"] = volumes.into();
    random.fill(&mut spec, 0.12, &pod_settings());
    random.fill(&mut spec["securityContext"], 0.3, &pod_security());
    // containerd 1.6 cannot create a sandbox that has only a group.
    if spec["securityContext"]["runAsUser"].is_null() && spec["securityContext"]["runAsGroup"].is_number() {
        spec["securityContext"]["runAsUser"] = 0.into();
    }

    let data = json!({"a": "one", "b.conf": "two\nlines", ".hidden": "three"});
    Scenario {
        name: format!("seed-{seed}"),
        sources: vec![config_map("settings", data.clone()), secret("keys", data)],
        prepare_host: PREPARE_HOST.to_owned(),
        pod: json!({"metadata": {"labels": {"app": "web", "tier": "a.b"}}, "spec": spec}),
        change: None,
    }
}

fn volume(random: &mut Random, index: u32) -> Value {
    let keys = json!([{"key": "a", "path": "sub/a", "mode": 0o400}, {"key": "b.conf", "path": "./b//c"}]);
    let fields = json!([
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
        {"path": "sub/memory", "resourceFieldRef": {"containerName": "main", "resource": "requests.memory"}},
    ]);
    let host_path =
        |path: &str, kind: &str| json!({"hostPath": {"path": format!("{HOST}/{path}"), "type": kind}});

    let mut volume = random.pick(&json!([
        {"emptyDir": {}},
        {"emptyDir": {"sizeLimit": "8Mi"}},
        {"emptyDir": {"medium": "Memory", "sizeLimit": "8Mi"}},
        {"configMap": {"name": "settings"}},
        {"configMap": {"name": "settings", "items": keys, "defaultMode": 0o755}},
        {"configMap": {"name": "absent", "optional": true}},
        {"configMap": {"name": "settings", "optional": true, "items": [{"key": "absent", "path": "a"}]}},
        {"secret": {"secretName": "keys", "defaultMode": 0o400}},
        {"secret": {"secretName": "keys", "items": keys}},
        {"secret": {"secretName": "absent", "optional": true}},
        {"downwardAPI": {"items": fields, "defaultMode": 0o600}},
        {"projected": {"sources": [{"secret": {"name": "keys"}}, {"downwardAPI": {"items": fields}}]}},
        {"projected": {"defaultMode": 0o440, "sources": [{"serviceAccountToken": {"path": "a"}}]}},
        {"projected": {"sources": []}},
        host_path("dir", ""),
        host_path("dir/", "Directory"),
        host_path("link", "Directory"),
        host_path("owned", ""),
        host_path("file", "File"),
        host_path("new/dir", "DirectoryOrCreate"),
        host_path("new-file", "FileOrCreate"),
        host_path("absent", ""),
    ]));
    if random.0.random_bool(0.03) {
        volume = random.pick(&json!([
            {"configMap": {"name": "absent"}},
            {"secret": {"secretName": "keys", "items": [{"key": "absent", "path": "a"}]}},
            host_path("file", "Directory"),
            host_path("absent/file", "FileOrCreate"),
        ]));
    }
    volume["name"] = format!("v{index}").into();
    volume
}

fn container(random: &mut Random, name: &str, volumes: &[Value], then: &str) -> Value {
    let mut mounts = Vec::new();
    for (index, volume) in volumes.iter().enumerate() {
        if random.0.random_bool(0.85) {
            mounts.push(mount(random, index, volume));
        }
    }

    let mut container =
        json!({"name": name, "image": IMAGE, "imagePullPolicy": "Never", "volumeMounts": mounts});
    container["env"] = json!([
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "a", "value": "$(POD) $$(POD) $(LATER) $(KUBERNETES_SERVICE_PORT)"},
        {"name": "LATER", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "b.conf"}}},
        {"name": "MISSING", "valueFrom": {"configMapKeyRef": {"name": "absent", "key": "a", "optional": true}}},
    ]);
    random.fill(&mut container, 0.2, &container_settings());
    random.fill(&mut container["securityContext"], 0.18, &container_security());

    // A kubelet creates no mount point for this file in the volumes that it makes read-only.
    let is_writable = volumes[0]["emptyDir"].is_object() || volumes[0]["hostPath"].is_object();
    if container["terminationMessagePath"] == "/m0/message" && !is_writable {
        container["terminationMessagePath"] = "/tmp/message".into();
    }

    container["command"] = probe_command(&container, then);
    container
}

fn mount(random: &mut Random, index: usize, volume: &Value) -> Value {
    let paths =
        json!(["/m#", "/m#", "/m#/", "m#", "//m#/./x", "/m0/nested#", "/etc/m#", "/dev/m#", "/with space#"]);
    let path = random.pick(&paths).as_str().unwrap_or_default().replace('#', &index.to_string());

    let mut mount = json!({"name": volume["name"], "mountPath": path});
    random.fill(
        &mut mount,
        0.25,
        &json!({"readOnly": [true], "mountPropagation": ["HostToContainer", "None"]}),
    );
    // A kubelet leaves the creation of such a directory to the runtime, and so cannot find a path below it.
    if volume["hostPath"]["path"] == format!("{HOST}/absent") {
        return mount;
    }

    if random.0.random_bool(0.35) {
        mount["subPath"] = random.pick(&json!([
            "a",
            "sub",
            "sub/",
            "./sub",
            "new/deep",
            ".",
            "inside",
            "./new",
            "absolute",
            "absolute/new"
        ]));
    } else if random.0.random_bool(0.1) {
        mount["subPathExpr"] = random.pick(&json!(["$(POD)", "sub/$(POD)"]));
    }
    mount
}

fn pod_settings() -> Value {
    json!({
        "automountServiceAccountToken": [false],
        "dnsConfig": [{"nameservers": ["192.0.2.1"], "searches": ["a.test"], "options": [{"name": "ndots", "value": "2"}]}],
        "dnsPolicy": ["Default", "ClusterFirstWithHostNet"],
        "enableServiceLinks": [false],
        "hostAliases": [[{"ip": "192.0.2.7", "hostnames": ["a.test", "b.test"]}]],
        "hostname": ["named"],
        "setHostnameAsFQDN": [true],
        "shareProcessNamespace": [true],
        "subdomain": ["group"],
    })
}

fn pod_security() -> Value {
    json!({
        "fsGroup": [2000, 0],
        "fsGroupChangePolicy": ["OnRootMismatch", "Always"],
        "runAsGroup": [3000, 0],
        "runAsUser": [1000, 65534, 0],
        "seccompProfile": [{"type": "RuntimeDefault"}, {"type": "Unconfined"}],
        "supplementalGroups": [[4000, 5], [0]],
        "sysctls": [[{"name": "net.ipv4.ip_local_port_range", "value": "20000 30000"}], [{"name": "kernel/shm_rmid_forced", "value": "1"}]],
    })
}

fn container_settings() -> Value {
    json!({
        "envFrom": [[{"configMapRef": {"name": "settings"}}], [{"prefix": "K_", "secretRef": {"name": "keys"}}]],
        "resources": [{"requests": {"memory": "8Mi"}}, {"limits": {"memory": "64Mi", "cpu": "100m"}}],
        "stdin": [true],
        "terminationMessagePath": ["/tmp/message", "/m0/message"],
        "workingDir": ["/tmp", "/absent/dir", "/m0"],
    })
}

fn container_security() -> Value {
    json!({
        "allowPrivilegeEscalation": [false, true],
        "capabilities": [{"drop": ["ALL"]}, {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}, {"add": ["NET_ADMIN"], "drop": ["chown"]},
            {"drop": ["NET_RAW", "SYS_MOUNT"]}, {"drop": ["CAP_NET_RAW"]}],
        "privileged": [true, false],
        "readOnlyRootFilesystem": [true],
        "runAsGroup": [3001],
        "runAsNonRoot": [true, false, false],
        "runAsUser": [1001, 65534, 0],
    })
}
