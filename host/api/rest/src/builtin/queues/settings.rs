//! Reads and validates the labels and annotations that describe a job.

use super::scope::Scope;
use orlop_admission::metadata;
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::json::path::{at, text};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Status, names};
use orlop_batch::{
    GANG_SIZE_ANNOTATION, MAX_GANG_SIZE, PREFERRED_TOPOLOGY_ANNOTATION, REQUIRED_TOPOLOGY_ANNOTATION, Span,
    TIME_LIMIT_ANNOTATION, Topology,
};
use serde_json::{Map, Value};

pub(super) const KUEUE_TIME_LIMIT_LABEL: &str = "kueue.x-k8s.io/max-exec-time-seconds";
/// The annotations for a required and for a preferred topology: ours, then Kueue's.
pub(super) const TOPOLOGY_ANNOTATIONS: [[&str; 2]; 2] = [
    [REQUIRED_TOPOLOGY_ANNOTATION, PREFERRED_TOPOLOGY_ANNOTATION],
    ["kueue.x-k8s.io/podset-required-topology", "kueue.x-k8s.io/podset-preferred-topology"],
];

pub(super) const LABELS: &str = "labels";
pub(crate) const ANNOTATIONS: &str = "annotations";

/// Returns a label or an annotation.
pub(crate) fn get<'v>(object: &'v Value, map: &str, key: &str) -> Option<&'v str> {
    at(object, &["metadata", map, key])?.as_str()
}

/// Sets or removes a label or an annotation.
pub(crate) fn set(object: &mut Value, map: &str, key: &str, value: Option<&str>) -> Result<(), Status> {
    if get(object, map, key) == value {
        return Ok(());
    }
    let meta = metadata::of(object)?;
    let mut entries = match meta.remove(map) {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    };
    match value {
        Some(value) => entries.insert(key.to_owned(), value.into()),
        None => entries.remove(key),
    };
    if !entries.is_empty() {
        meta.insert(map.to_owned(), entries.into());
    }
    Ok(())
}

/// Returns an error if a label cannot be the name of a BatchQueue.
pub(super) fn check_queue_name(name: &str, path: &Path) -> Option<Cause> {
    let reason = "must be the name of a BatchQueue, in lower case; `kubectl get batchqueues` lists them";
    (!names::dns1123_subdomain(name).is_empty()).then(|| invalid(path, name, reason))
}

/// Parses the number of pods of a gang.
pub(super) fn parse_size(written: &str, path: &Path, errors: &mut Vec<Cause>) -> Option<u32> {
    let size = written.parse().ok().filter(|size| (1..=MAX_GANG_SIZE).contains(size));
    if size.is_none() {
        errors.push(invalid(path, written, &format!("must be a number of pods from 1 to {MAX_GANG_SIZE}")));
    }
    size
}

/// Returns `None` if the time is not positive, or too long to be a limit.
fn seconds(seconds: i64) -> Option<Span> {
    format!("{seconds}s").parse().ok().filter(|_| seconds > 0)
}

/// Something with metadata: a pod, one of its owners, or a template in an owner.
#[derive(Clone)]
pub(super) struct Source<'v> {
    pub(super) object: &'v Value,
    /// Where it is, for error messages.
    pub(super) path: Path,
}

impl<'v> Source<'v> {
    /// The object of the request.
    pub(super) fn root(object: &'v Value) -> Self {
        Self { object, path: Path::root() }
    }

    /// Another object, which errors name as `Kind/name`.
    pub(super) fn other(object: &'v Value) -> Self {
        let path = Path::new(&format!("{}/{}", text(object, &["kind"]), metadata::text(object, "name")));
        Self { object, path }
    }

    /// The template in a field of the spec.
    pub(super) fn template(&self, field: &str) -> Self {
        Self { object: &self.object["spec"][field], path: self.path.child("spec").child(field) }
    }

    pub(super) fn kind(&self) -> &'v str {
        text(self.object, &["kind"])
    }

    pub(super) fn is(&self, group: &str, kind: &str) -> bool {
        self.kind() == kind && super::owners::group_of(text(self.object, &["apiVersion"])) == group
    }

    pub(super) fn label(&self, key: &str) -> Option<&'v str> {
        get(self.object, LABELS, key)
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&'v str> {
        get(self.object, ANNOTATIONS, key)
    }

    /// The path of a label or an annotation.
    pub(super) fn at(&self, map: &str, key: &str) -> Path {
        self.path.child("metadata").child(map).key(key)
    }

    /// The value of the gang size annotation, if it is valid.
    pub(super) fn gang_size(&self) -> Option<u32> {
        parse_size(self.annotation(GANG_SIZE_ANNOTATION)?, &self.path, &mut Vec::new())
    }

    /// Rejects a pod, or a pod template, that would not pass through the scheduler.
    pub(super) fn check_node_name(&self, errors: &mut Vec<Cause>) {
        let spec = &self.object["spec"];
        if spec["containers"].is_array() && !text(spec, &["nodeName"]).is_empty() {
            let reason = "a queued pod gets its node from the scheduler; use a nodeSelector with the label kubernetes.io/hostname instead";
            errors.push(forbidden(&self.path.child("spec").child("nodeName"), reason));
        }
    }

    pub(super) fn time_limit(&self, errors: &mut Vec<Cause>) -> Option<Span> {
        let written = self.annotation(TIME_LIMIT_ANNOTATION)?;
        let limit = written.parse::<Span>().ok().filter(|limit| limit.0 >= 1000);
        if limit.is_none() {
            let reason = "must be a duration from 1s to 50 years with its unit, such as 90s, 1h30m or 7d";
            errors.push(invalid(&self.at(ANNOTATIONS, TIME_LIMIT_ANNOTATION), written, reason));
        }
        limit
    }

    fn kueue_time_limit(&self, errors: &mut Vec<Cause>) -> Option<Span> {
        let written = self.label(KUEUE_TIME_LIMIT_LABEL)?;
        let limit = written.parse().ok().and_then(seconds);
        if limit.is_none() {
            let reason = "must be a number of seconds above 0 and of up to 50 years, such as 3600";
            errors.push(invalid(&self.at(LABELS, KUEUE_TIME_LIMIT_LABEL), written, reason));
        }
        limit
    }

    fn topology(&self, errors: &mut Vec<Cause>) -> Option<Topology> {
        TOPOLOGY_ANNOTATIONS.into_iter().find_map(|[required, preferred]| {
            let (name, key) = match (self.annotation(required), self.annotation(preferred)) {
                (Some(_), Some(_)) => {
                    let reason = format!("cannot be combined with {required}; remove one of them");
                    errors.push(forbidden(&self.at(ANNOTATIONS, preferred), &reason));
                    return None;
                }
                (Some(key), None) => (required, key),
                (None, key) => (preferred, key?),
            };
            if !names::qualified_name(key).is_empty() {
                let reason = "must be the key of a node label, such as topology.kubernetes.io/zone";
                errors.push(invalid(&self.at(ANNOTATIONS, name), key, reason));
            }
            Some(Topology { key: key.to_owned(), required: name == required })
        })
    }
}

/// The limits of a job.
pub(super) struct Settings {
    pub(super) time_limit: Option<Span>,
    pub(super) topology: Option<Topology>,
}

impl Settings {
    /// Takes each setting from the first source that has it, and validates all sources.
    pub(super) fn read(scope: &Scope<'_>, sources: &[Source<'_>], errors: &mut Vec<Cause>) -> Self {
        let (mut own, mut kueue, mut topology) = (None, None, None);
        for source in sources {
            if let Some((label, name)) = scope.queue_label(source) {
                errors.extend(check_queue_name(name, &source.at(LABELS, label)));
            }
            if let Some(written) = source.annotation(GANG_SIZE_ANNOTATION) {
                parse_size(written, &source.at(ANNOTATIONS, GANG_SIZE_ANNOTATION), errors);
            }
            own = own.or(source.time_limit(errors));
            kueue = kueue.or(source.kueue_time_limit(errors));
            topology = topology.or(source.topology(errors));
        }
        let deadlines =
            sources.iter().filter_map(|it| seconds(it.object["spec"]["activeDeadlineSeconds"].as_i64()?));
        Self { time_limit: own.or(kueue).or_else(|| deadlines.min()), topology }
    }
}
