//! Extracts the pod fields that plugins declared.
//!
//! Pods with equal projections form one class.

mod claims;

pub(crate) use claims::{ResourceClaimRef, add_claims, resource_claims};

use crate::pod_view::Spec;
use crate::resources::{DEFAULT_MEMORY, DEFAULT_MILLI_CPU, Requests};
use orlop_apimachinery::raw;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Path {
    /// Take everything below.
    whole: bool,
    /// Go through the items of an array.
    items: Option<Box<Path>>,
    /// Descend into these keys.
    keys: BTreeMap<String, Path>,
}

/// A set of paths, compiled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Projection {
    root: Path,
}

impl Projection {
    /// Compiles paths such as `spec.containers[].image`.
    pub fn new<'a>(paths: impl IntoIterator<Item = &'a str>) -> Self {
        let mut root = Path::default();
        for path in paths {
            let mut at = &mut root;
            for segment in path.split('.') {
                let key = segment.trim_end_matches("[]");
                at = at.keys.entry(key.to_owned()).or_default();
                for _ in 0..(segment.len() - key.len()) / 2 {
                    at = at.items.get_or_insert_default();
                }
            }
            at.whole = true;
        }
        Self { root }
    }

    /// Whether anything at, above or below `path` is read. `path` must not contain array items.
    pub(crate) fn touches(&self, path: &str) -> bool {
        let mut at = &self.root;
        for key in path.split('.') {
            match at.keys.get(key) {
                _ if at.whole => return true,
                Some(below) => at = below,
                None => return false,
            }
        }
        true
    }

    /// Returns the projection of `pod`, which must have its computed fields.
    #[must_use]
    pub fn apply(&self, pod: &Value) -> Value {
        cut(&self.root, pod).unwrap_or_else(|| Value::Object(Map::new()))
    }

    /// Writes the projection directly as JSON text, without copying values.
    #[must_use]
    pub fn text(&self, pod: &Value) -> Vec<u8> {
        self.written(pod)
    }

    /// Like [`Self::text`], from the text of a wider projection.
    #[must_use]
    pub fn narrow(&self, wider: &[u8]) -> Vec<u8> {
        self.written(wider)
    }

    fn written(&self, pod: &(impl Json + ?Sized)) -> Vec<u8> {
        let mut text = Vec::with_capacity(512);
        if !write(&self.root, pod, &mut text) {
            text.extend_from_slice(b"{}");
        }
        text
    }
}

/// JSON as a tree or as canonical text.
trait Json {
    /// Returns the members that `path` selects, in the order of their keys.
    fn members<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a String, &'a Path, &'a Self)>;

    /// Returns `None` if this is not an array.
    fn items(&self) -> Option<impl Iterator<Item = &Self>>;

    fn append_to(&self, text: &mut Vec<u8>);
}

impl Json for Value {
    fn members<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a String, &'a Path, &'a Self)> {
        path.keys.iter().filter_map(|(key, below)| Some((key, below, self.get(key)?)))
    }

    fn items(&self) -> Option<impl Iterator<Item = &Self>> {
        Some(self.as_array()?.iter())
    }

    fn append_to(&self, text: &mut Vec<u8>) {
        append(self, text);
    }
}

impl Json for [u8] {
    fn members<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a String, &'a Path, &'a Self)> {
        // The names of a pod's fields, labels and annotations have no escapes.
        raw::members(self).filter_map(|(key, value)| {
            let (key, below) = path.keys.iter().find(|(name, _)| name.as_bytes() == key)?;
            Some((key, below, value))
        })
    }

    fn items(&self) -> Option<impl Iterator<Item = &Self>> {
        self.starts_with(b"[").then(|| raw::items(self))
    }

    fn append_to(&self, text: &mut Vec<u8>) {
        text.extend_from_slice(self);
    }
}

fn cut(path: &Path, value: &Value) -> Option<Value> {
    if path.whole {
        return Some(value.clone());
    }
    match value {
        Value::Object(map) => {
            let kept: Map<String, Value> = path
                .keys
                .iter()
                .filter_map(|(key, below)| Some((key.clone(), cut(below, map.get(key)?)?)))
                .collect();
            (!kept.is_empty()).then_some(Value::Object(kept))
        }
        Value::Array(items) => {
            let below = path.items.as_deref()?;
            let kept: Vec<Option<Value>> = items.iter().map(|v| cut(below, v)).collect();
            // Positions matter, so an item without any of the paths is kept as {} if other items remain.
            kept.iter()
                .any(Option::is_some)
                .then(|| kept.into_iter().map(|v| v.unwrap_or_else(|| Value::Object(Map::new()))).collect())
        }
        _ => None,
    }
}

/// Appends the result of [`cut`] and returns whether it is non-empty.
fn write(path: &Path, value: &(impl Json + ?Sized), text: &mut Vec<u8>) -> bool {
    if path.whole {
        value.append_to(text);
        return true;
    }
    let begin = text.len();
    let mut any = false;
    match value.items() {
        None => {
            text.push(b'{');
            for (key, below, value) in value.members(path) {
                let before = text.len();
                if any {
                    text.push(b',');
                }
                append(key, text);
                text.push(b':');
                if write(below, value, text) {
                    any = true;
                } else {
                    text.truncate(before);
                }
            }
            text.push(b'}');
        }
        Some(items) => {
            let Some(below) = path.items.as_deref() else { return false };
            text.push(b'[');
            for (i, item) in items.enumerate() {
                if i > 0 {
                    text.push(b',');
                }
                if write(below, item, text) {
                    any = true;
                } else {
                    text.extend_from_slice(b"{}");
                }
            }
            text.push(b']');
        }
    }
    if !any {
        text.truncate(begin);
    }
    any
}

fn append(value: &(impl serde::Serialize + ?Sized), text: &mut Vec<u8>) {
    // This fails only if the writer fails or a key is not a string.
    let _ = serde_json::to_writer(text, value);
}

/// A used host port.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HostPort {
    /// `0.0.0.0` if the pod specifies none.
    pub ip: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// 1 to 65535.
    pub port: u16,
}

impl HostPort {
    /// Returns the protocol and the port as in column `node.host-ports`.
    #[must_use]
    pub fn packed(&self) -> u32 {
        let protocol = match self.protocol.as_str() {
            "UDP" => 1,
            "SCTP" => 2,
            _ => 0,
        };
        protocol << 16 | u32::from(self.port)
    }
}

/// The host ports of a pod's containers and sidecars, each once.
pub(crate) fn host_ports(spec: &Spec<'_>) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().filter(|container| container.is_sidecar());
    let declared = spec.containers.iter().chain(sidecars).flat_map(|container| &container.ports);

    let or =
        |text: Option<&str>, default: &str| text.filter(|it| !it.is_empty()).unwrap_or(default).to_owned();
    let mut ports: Vec<HostPort> = declared
        .filter_map(|port| {
            Some(HostPort {
                port: u16::try_from(port.host_port).ok().filter(|number| *number > 0)?,
                ip: or(port.host_ip, "0.0.0.0"),
                protocol: or(port.protocol, "TCP"),
            })
        })
        .collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// The value of the pod's `computed` fields.
#[must_use]
pub fn computed(requests: &Requests, ports: &[HostPort]) -> Value {
    let ports: Vec<Value> =
        ports.iter().map(|p| json!({"ip": p.ip, "protocol": p.protocol, "port": p.port})).collect();
    json!({
        "requests": requests.exact,
        "nonZeroRequests": {"cpu": requests.nonzero_cpu, "memory": requests.nonzero_memory},
        "hostPorts": ports,
    })
}

const _: () = assert!(DEFAULT_MILLI_CPU == 100 && DEFAULT_MEMORY == 200 << 20, "the WIT names these figures");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_declared_fields() {
        let projection = Projection::new(["spec.nodeSelector", "spec.containers[].image", "metadata.labels"]);
        let pod = json!({
            "metadata": {"name": "a", "labels": {"x": "y"}},
            "spec": {"containers": [{"image": "i", "name": "c"}, {"name": "d"}], "nodeSelector": {"k": "v"}},
        });
        assert_eq!(
            projection.apply(&pod),
            json!({
                "metadata": {"labels": {"x": "y"}},
                "spec": {"containers": [{"image": "i"}, {}], "nodeSelector": {"k": "v"}},
            })
        );
        assert_eq!(projection.apply(&json!({"spec": {"nodeName": "n"}})), json!({}));
    }

    #[test]
    fn reports_the_paths_that_it_reads() {
        let projection = Projection::new(["spec.containers[].image", "metadata.labels"]);
        for (path, touched) in [
            ("metadata", true),
            ("metadata.labels", true),
            ("metadata.labels.x", true),
            ("metadata.name", false),
            ("spec.containers", true),
            ("status", false),
        ] {
            assert_eq!(projection.touches(path), touched, "{path}");
        }
    }

    #[test]
    fn the_text_matches_the_projected_value() {
        let paths = [
            &["spec.nodeSelector", "spec.containers[].image", "metadata.labels"][..],
            &["spec"],
            &["spec.containers[].ports[].hostPort", "a.b.c"],
            &["spec.containers[]", "metadata.name"],
            &[],
        ];
        let pods = [
            json!({"metadata": {"name": "a \"quoted\"", "labels": {"x/y": "é"}}, "spec": {
                "containers": [{"image": "i", "ports": [{}, {"hostPort": 1}]}, {"name": "d"}, null],
                "nodeSelector": {},
            }}),
            json!({"spec": {"containers": [{"name": "d"}]}, "a": {"b": 1}}),
            json!({"spec": null}),
            json!(7),
        ];
        for paths in paths {
            let projection = Projection::new(paths.iter().copied());
            for pod in &pods {
                let text = String::from_utf8(projection.text(pod)).unwrap();
                assert_eq!(text, projection.apply(pod).to_string(), "{paths:?}");
                assert_eq!(text.as_bytes(), projection.narrow(pod.to_string().as_bytes()), "{paths:?}");
            }
        }
    }

    #[test]
    fn host_ports_with_defaults() {
        let spec = json!({
            "containers": [{"ports": [{"hostPort": 80}, {"containerPort": 8080}, {"hostPort": 53, "protocol": "UDP", "hostIP": "10.0.0.1"}]}],
            "initContainers": [
                {"ports": [{"hostPort": 1}]},
                {"restartPolicy": "Always", "ports": [{"hostPort": 80}]},
            ],
        });
        let ports = host_ports(&serde::Deserialize::deserialize(&spec).unwrap());
        let port =
            |ip: &str, protocol: &str, port| HostPort { ip: ip.into(), protocol: protocol.into(), port };
        assert_eq!(ports, [port("0.0.0.0", "TCP", 80), port("10.0.0.1", "UDP", 53)]);
    }
}
