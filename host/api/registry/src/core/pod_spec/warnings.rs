//! Warnings about settings in a pod or template that are valid, but deprecated or probably a mistake.
//!
//! Source of the rules and messages: `pkg/api/pod/warnings.go`.

use crate::json::{items, number, text};
use orlop_apimachinery::field::Path;
use orlop_apimachinery::names;
use orlop_apimachinery::quantity::Quantity;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of warnings per pod. This bounds the pairwise comparison of ports and paths.
const MAX_WARNINGS: usize = 100;
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Volume sources, and since when they are deprecated.
const DEPRECATED_VOLUMES: [(&str, &str); 9] = [
    ("photonPersistentDisk", "v1.11, non-functional in v1.16+"),
    ("gitRepo", "v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "v1.16, non-functional in v1.22+"),
    ("flocker", "v1.22, non-functional in v1.25+"),
    ("storageos", "v1.22, non-functional in v1.25+"),
    ("quobyte", "v1.22, non-functional in v1.25+"),
    ("glusterfs", "v1.25, non-functional in v1.26+"),
    ("cephfs", "v1.28, non-functional in v1.31+"),
    ("rbd", "v1.28, non-functional in v1.31+"),
];

/// Returns the warning for a deprecated node label.
pub(crate) fn deprecated_label(key: &str) -> Option<String> {
    let (since, successor) = match key {
        "beta.kubernetes.io/arch" => ("v1.14", "\"kubernetes.io/arch\""),
        "beta.kubernetes.io/os" => ("v1.14", "\"kubernetes.io/os\""),
        "beta.kubernetes.io/instance-type" => ("v1.17", "\"node.kubernetes.io/instance-type\""),
        "failure-domain.beta.kubernetes.io/region" => ("v1.17", "\"topology.kubernetes.io/region\""),
        "failure-domain.beta.kubernetes.io/zone" => ("v1.17", "\"topology.kubernetes.io/zone\""),
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => ("v1.22", "Taints and Tolerations"),
        "app.kubernetes.io/created-by" => return Some("deprecated since v1.9".to_owned()),
        "node-role.kubernetes.io/master" => {
            return Some("use \"node-role.kubernetes.io/control-plane\" instead".to_owned());
        }
        _ => return None,
    };
    Some(format!("deprecated since {since}; use {successor} instead"))
}

/// The warning about a quantity of bytes in a resource list, if it has a fraction.
pub(crate) fn fractional_bytes(list: &Value, name: &str, path: impl FnOnce() -> Path) -> Option<String> {
    let given = list[name].as_str().filter(|given| Quantity::parse(given).is_ok_and(|q| !q.is_integer()))?;
    Some(format!(
        "{}: fractional byte value {given:?} is invalid, must be an integer",
        path().key(name).as_str()
    ))
}

/// The warning about an object whose name becomes part of host names, such as `Pod names and hostnames`.
pub(crate) fn name_warning(object: &Value, used_in: &str) -> Option<String> {
    let errors = names::dns1123_label(text(object, &["metadata", "name"]));
    (!errors.is_empty()).then(|| {
        format!(
            "metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{}]",
            errors.join(" ")
        )
    })
}

/// Warnings about a pod, for which `path` is the root, or about the template at `path`.
pub(crate) fn warnings(pod: &Value, path: &Path) -> Vec<String> {
    let (spec, at_spec) = (&pod["spec"], path.child("spec"));
    let mut all = Warnings(Vec::new());
    all.placement(spec, &at_spec);
    all.annotations(pod, path);
    for (i, volume) in items(spec, &["volumes"]).iter().enumerate() {
        all.volume(volume, &at_spec.child("volumes").index(i));
    }
    for (list, key) in [("hostAliases", "ip"), ("imagePullSecrets", "name")] {
        let mut seen = BTreeSet::new();
        for (i, item) in items(spec, &[list]).iter().enumerate() {
            let (value, path) = (text(item, &[key]), at_spec.child(list).index(i).child(key));
            if !seen.insert(value) {
                all.add(&path, &format!("duplicate {key} {value:?}"));
            }
            if value.is_empty() {
                all.add(&path, "invalid empty name \"\"");
            }
        }
    }
    if number(spec, &["terminationGracePeriodSeconds"]) < 0 {
        let reason = "must be >= 0; negative values are invalid and will be treated as 1";
        all.add(&at_spec.child("terminationGracePeriodSeconds"), reason);
    }
    containers(spec, &at_spec).for_each(|(container, path)| all.container(container, &path));
    all.ports(spec, &at_spec);
    all.0.truncate(MAX_WARNINGS);
    all.0
}

fn containers<'v>(spec: &'v Value, path: &'v Path) -> impl Iterator<Item = (&'v Value, Path)> {
    ["initContainers", "containers"].into_iter().flat_map(move |list| {
        items(spec, &[list])
            .iter()
            .enumerate()
            .map(move |(i, container)| (container, path.child(list).index(i)))
    })
}

struct Warnings(Vec<String>);

impl Warnings {
    fn add(&mut self, path: &Path, reason: &str) {
        self.0.push(format!("{}: {reason}", path.as_str()));
    }

    fn placement(&mut self, spec: &Value, path: &Path) {
        for key in spec["nodeSelector"].as_object().into_iter().flatten().map(|(key, _)| key) {
            if let Some(reason) = deprecated_label(key) {
                self.add(&path.child("nodeSelector").key(key), &reason);
            }
        }
        for (i, constraint) in items(spec, &["topologySpreadConstraints"]).iter().enumerate() {
            let path = path.child("topologySpreadConstraints").index(i);
            self.label(text(constraint, &["topologyKey"]), &path.child("topologyKey"));
            if constraint["labelSelector"].is_null() {
                self.add(&path.child("labelSelector"), NO_SELECTOR);
            }
        }
        let Some(affinity) = spec.get("affinity") else { return };
        let at_nodes = path.child("affinity.nodeAffinity");
        for (i, term) in items(affinity, &["nodeAffinity", REQUIRED, "nodeSelectorTerms"]).iter().enumerate()
        {
            self.node_selector_term(term, &at_nodes.child(REQUIRED).child("nodeSelectorTerms").index(i));
        }
        for (i, term) in items(affinity, &["nodeAffinity", PREFERRED]).iter().enumerate() {
            self.node_selector_term(
                &term["preference"],
                &at_nodes.child(PREFERRED).index(i).child("preference"),
            );
        }
        for kind in ["podAffinity", "podAntiAffinity"] {
            for (list, selector) in
                [(REQUIRED, "labelSelector"), (PREFERRED, "podAffinityTerm.labelSelector")]
            {
                let terms = items(affinity, &[kind, list]).iter().enumerate();
                for (i, _) in terms.filter(|(_, term)| crate::at_dotted(term, selector).is_none()) {
                    self.add(
                        &path.child("affinity").child(kind).child(list).index(i).child(selector),
                        NO_SELECTOR,
                    );
                }
            }
        }
    }

    fn label(&mut self, key: &str, path: &Path) {
        if let Some(reason) = deprecated_label(key) {
            self.add(path, &format!("{key} is {reason}"));
        }
    }

    fn node_selector_term(&mut self, term: &Value, path: &Path) {
        for (i, expression) in items(term, &["matchExpressions"]).iter().enumerate() {
            let path = path.child("matchExpressions").index(i);
            self.label(text(expression, &["key"]), &path.child("key"));
            for (j, value) in items(expression, &["values"]).iter().filter_map(Value::as_str).enumerate() {
                for reason in names::label_value(value) {
                    self.add(&path.child("values").index(j), &format!("{value} is invalid, {reason}"));
                }
            }
        }
    }

    /// Annotations that fields have replaced.
    fn annotations(&mut self, pod: &Value, path: &Path) {
        const SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
        let Some(annotations) = pod["metadata"]["annotations"].as_object() else { return };
        let (spec, root) = (&pod["spec"], Path::root());
        let lacks = |owner: &Value, profile: &str| owner["securityContext"][profile].is_null();
        let by_name: BTreeMap<&str, &Value> =
            containers(spec, &root).map(|(c, _)| (text(c, &["name"]), c)).collect();
        let container_lacks =
            |name: &str, profile: &str| by_name.get(name).is_some_and(|c| lacks(c, profile));
        for (key, value) in annotations {
            let reason = match key.split_once('/').unwrap_or_default() {
                ("scheduler.alpha.kubernetes.io", "critical-pod") => {
                    "non-functional in v1.16+; use the \"priorityClassName\" field instead"
                }
                ("security.alpha.kubernetes.io", "sysctls" | "unsafe-sysctls") => {
                    "non-functional in v1.11+; use the \"sysctls\" field instead"
                }
                ("seccomp.security.alpha.kubernetes.io", "pod") if lacks(spec, "seccompProfile") => SECCOMP,
                ("container.seccomp.security.alpha.kubernetes.io", name)
                    if container_lacks(name, "seccompProfile") =>
                {
                    SECCOMP
                }
                ("container.apparmor.security.beta.kubernetes.io", name)
                    if container_lacks(name, "appArmorProfile")
                        && crate::core::pods::app_armor::field(text(value, &[]))
                            .is_none_or(|field| field != spec["securityContext"]["appArmorProfile"]) =>
                {
                    "deprecated since v1.30; use the \"appArmorProfile\" field instead"
                }
                _ => continue,
            };
            self.add(&path.child("metadata.annotations").key(key), reason);
        }
    }

    fn volume(&mut self, volume: &Value, path: &Path) {
        for (source, since) in
            DEPRECATED_VOLUMES.into_iter().filter(|(source, _)| volume.get(source).is_some())
        {
            self.add(&path.child(source), &format!("deprecated in {since}"));
        }
        let name = text(volume, &["name"]);
        if volume.get("projected").is_some() {
            let mut files = Vec::new();
            for source in items(volume, &["projected", "sources"]) {
                if source.as_object().is_some_and(serde_json::Map::is_empty) {
                    self.0.push(format!("volume {name:?} (Projected) has no sources provided"));
                }
                let (described, paths) = files_of(source, "name");
                files.extend(paths.into_iter().map(|file| (file, format!("{file:?} ({described})"))));
            }
            self.overlaps(name, "Projected", &files);
        } else {
            let (described, paths) = files_of(volume, "secretName");
            let files: Vec<_> = paths.into_iter().map(|file| (file, format!("{file:?}"))).collect();
            self.overlaps(name, &described, &files);
        }
    }

    /// Warns about files in a volume whose paths are equal or nested. Each file comes with its description.
    fn overlaps(&mut self, volume: &str, source: &str, files: &[(&str, String)]) {
        let is_within = |inner: &str, outer: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        // Only the first files are compared in pairs.
        for (i, (file, described)) in files.iter().enumerate().take(MAX_WARNINGS) {
            for (_, other) in
                files.iter().take(i).filter(|(other, _)| is_within(file, other) || is_within(other, file))
            {
                if self.0.len() < MAX_WARNINGS {
                    self.0.push(format!(
                        "volume {volume:?} ({source}): overlapping paths: {described} with {other}"
                    ));
                }
            }
        }
    }

    fn container(&mut self, container: &Value, path: &Path) {
        for kind in ["requests", "limits"] {
            for name in ["ephemeral-storage", "memory"] {
                self.0.extend(fractional_bytes(&container["resources"][kind], name, || {
                    path.child("resources").child(kind)
                }));
            }
        }
        let mut seen = BTreeSet::new();
        for (i, variable) in items(container, &["env"]).iter().enumerate() {
            let (name, value) = (text(variable, &["name"]), text(variable, &["value"]));
            if seen.insert(name) {
                continue;
            }
            // A value that contains `$(X)` and more text extends the previous definition.
            let reference = format!("$({name})");
            if value == reference || !value.contains(&reference) {
                let reason =
                    format!("hides previous definition of {name:?}, which may be dropped when using apply");
                self.add(&path.child("env").index(i), &reason);
            }
        }
    }

    /// Warns about conflicting ports. All containers share one network namespace.
    fn ports(&mut self, spec: &Value, path: &Path) {
        let mut by_number = BTreeMap::<_, Vec<(&str, i64, Path)>>::new();
        let mut by_name = BTreeMap::<&str, Path>::new();
        for (container, path) in containers(spec, path) {
            for (i, port) in items(container, &["ports"]).iter().enumerate() {
                let path = path.child("ports").index(i);
                let (name, ip, host) =
                    (text(port, &["name"]), text(port, &["hostIP"]), number(port, &["hostPort"]));
                let (own, protocol) = (number(port, &["containerPort"]), text(port, &["protocol"]));
                if !ip.is_empty() && host == 0 {
                    let shown = format!(
                        "{{Name:{name} HostPort:0 ContainerPort:{own} Protocol:{protocol} HostIP:{ip}}}"
                    );
                    self.add(&path, &format!("hostIP set without hostPort: {shown}"));
                }
                let others = by_number.entry((own, protocol)).or_default();
                for (other_ip, other_host, other) in
                    others.iter().take(MAX_WARNINGS.saturating_sub(self.0.len()))
                {
                    let how = match (ip, host) {
                        same if same == (*other_ip, *other_host) => "duplicate",
                        _ if host == 0 || *other_host == 0 => "overlapping",
                        _ if host == *other_host && ip.is_empty() != other_ip.is_empty() => {
                            "dangerously ambiguous"
                        }
                        _ => continue,
                    };
                    self.add(&path, &format!("{how} port definition with {}", other.as_str()));
                }
                others.push((ip, host, path.clone()));
                match by_name.get(name).map(Path::as_str) {
                    _ if name.is_empty() => {}
                    Some(first) => self.add(
                        &path,
                        &format!(
                            "duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}"
                        ),
                    ),
                    None => {
                        by_name.insert(name, path);
                    }
                }
            }
        }
    }
}

/// The description and the paths of a volume or a source of a projected volume. `secret_name` is the field that names a Secret.
fn files_of<'v>(source: &'v Value, secret_name: &str) -> (String, Vec<&'v str>) {
    let path = |item: &'v Value| text(item, &["path"]).trim_end_matches('/');
    let (described, files) = match source.as_object().into_iter().flatten().find(|(key, _)| *key != "name") {
        Some((kind, token)) if kind == "serviceAccountToken" => {
            return ("ServiceAccountToken".to_owned(), vec![path(token)]);
        }
        Some((kind, map)) if kind == "configMap" => (format!("ConfigMap {:?}", text(map, &["name"])), map),
        Some((kind, secret)) if kind == "secret" => {
            (format!("Secret {:?}", text(secret, &[secret_name])), secret)
        }
        Some((kind, files)) if kind == "downwardAPI" => ("DownwardAPI".to_owned(), files),
        _ => return Default::default(),
    };
    (described, items(files, &["items"]).iter().map(path).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn deprecated_and_overlapping_settings_are_reported() {
        let port = json!({"name": "http", "containerPort": 80, "protocol": "TCP"});
        let term =
            json!({"matchExpressions": [{"key": "node-role.kubernetes.io/master", "operator": "Exists"}]});
        let template = json!({
            "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/a": "unconfined"}},
            "spec": {
                "affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}},
                "topologySpreadConstraints": [{"topologyKey": "zone"}],
                "volumes": [{"name": "v", "configMap": {"name": "m", "items": [{"path": "a"}, {"path": "a/b"}, {"path": "ab"}]}}],
                "containers": [{"name": "a", "ports": [port]}, {"name": "b", "ports": [port]}],
            },
        });
        let expected = [
            "t.spec.topologySpreadConstraints[0].labelSelector: a null labelSelector",
            "matchExpressions[0].key: node-role.kubernetes.io/master is use \"node-role.kubernetes.io/control-plane\"",
            "t.metadata.annotations[container.apparmor.security.beta.kubernetes.io/a]: deprecated since v1.30",
            "volume \"v\" (ConfigMap \"m\"): overlapping paths: \"a/b\" with \"a\"",
            "t.spec.containers[1].ports[0]: duplicate port definition with t.spec.containers[0].ports[0]",
            "t.spec.containers[1].ports[0]: duplicate port name \"http\" with t.spec.containers[0].ports[0]",
        ];
        let found = warnings(&template, &Path::new("t"));
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        assert!(found.iter().zip(expected).all(|(found, expected)| found.contains(expected)), "{found:#?}");
    }
}
