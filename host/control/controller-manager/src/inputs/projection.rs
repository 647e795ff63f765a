//! Reduces the objects of an input to the fields that it declares.
//!
//! When one pod of a Service changes, its controllers receive all the others again. A compressed object therefore keeps
//! the result, which is much cheaper than decompressing and scanning it each time.

use crate::declaration::Input;
use crate::names::{self, Name};
use crate::paths::Paths;
use bytes::Bytes;
use orlop_apimachinery::Object;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// The fields that identify an object. They are always passed, whichever fields an input declares.
const IDENTITY: [&str; 4] =
    ["metadata.name", "metadata.namespace", "metadata.resourceVersion", "metadata.uid"];

/// Randomly keyed, so that a manifest cannot choose fields whose hash equals that of another list.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The declared fields of one input.
pub(super) struct Projection<'i> {
    input: &'i Input,
    paths: Paths,
    /// The hash of the fields, so that inputs with the same ones share their excerpts.
    id: u64,
}

impl<'i> Projection<'i> {
    /// Returns `None` if the input takes whole objects.
    pub(super) fn of(input: &'i Input) -> Option<Self> {
        let fields = &input.fields;
        (!fields.is_empty()).then(|| Self { input, paths: passed_paths(fields), id: HASHER.hash_one(fields) })
    }

    /// Returns the object with only these fields.
    pub(super) fn apply(&self, object: &Object) -> Bytes {
        // An input that is passed on demand is rarely read twice.
        if self.input.on_demand {
            return self.paths.pick(object).into();
        }
        object.excerpt(self.id, || self.paths.pick(object))
    }

    /// Like [`names::at`], but reads an excerpt if that has the field.
    pub(super) fn names_at(&self, object: &Object, path: &str) -> Vec<Name> {
        if object.is_packed() && names::is_plain(path) && self.input.fields.iter().any(|field| field == path)
        {
            return names::in_excerpt(object, &self.apply(object), path).into_iter().collect();
        }
        names::at(object, path)
    }
}

/// Returns the paths that are passed for an input that declares `fields`.
pub(crate) fn passed_paths(fields: &[String]) -> Paths {
    let identity = IDENTITY.iter().map(|path| (*path).to_owned());
    Paths::new(&fields.iter().cloned().chain(identity).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Packed;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts how often the text is read.
    #[derive(Debug)]
    struct Counted(Bytes, Arc<AtomicUsize>);

    impl Packed for Counted {
        fn unpack(&self) -> Bytes {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.clone()
        }

        fn size(&self) -> usize {
            self.0.len()
        }
    }

    fn input(fields: &[&str]) -> Input {
        let input =
            json!({"name": "pods", "apiVersion": "v1", "resource": "pods", "by": "all", "fields": fields});
        serde_json::from_value(input).unwrap()
    }

    fn packed_pod() -> (Object, Arc<AtomicUsize>) {
        let spec = json!({"nodeName": "a", "ref": {"name": "r", "uid": "u"}, "list": [{"name": "x"}], "padding": "-".repeat(4000)});
        let pod = json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec, "status": {"phase": "Running"}});
        let (pod, reads) = (Object::from_value(&pod).unwrap(), Arc::new(AtomicUsize::new(0)));
        pod.pack(Box::new(Counted(pod.bytes(), reads.clone())));
        (pod, reads)
    }

    #[test]
    fn only_inputs_with_the_same_fields_share_an_excerpt() {
        let (pod, reads) = packed_pod();
        let read = |field: &str| -> Value {
            serde_json::from_slice(&Projection::of(&input(&[field])).unwrap().apply(&pod)).unwrap()
        };
        let metadata = json!({"name": "p", "namespace": "n"});
        let node = json!({"metadata": metadata, "spec": {"nodeName": "a"}});
        assert_eq!(read("spec.nodeName"), node);
        reads.store(0, Ordering::Relaxed);
        assert_eq!(read("spec.nodeName"), node);
        assert_eq!(reads.load(Ordering::Relaxed), 0);
        assert_eq!(read("status.phase"), json!({"metadata": metadata, "status": {"phase": "Running"}}));
        assert_eq!(read("spec.nodeName"), node);
    }

    #[test]
    fn names_are_the_same_as_in_the_whole_object() {
        let (pod, _) = packed_pod();
        let paths =
            ["spec.nodeName", "spec.ref", "spec.ref.name", "spec.list[]", "spec.list", "spec.none", ""];
        for field in paths {
            let input = input(&[field]);
            for path in paths {
                let found = Projection::of(&input).unwrap().names_at(&pod, path);
                assert_eq!(found, names::at(&pod, path), "{path} with {field}");
            }
        }
    }
}
