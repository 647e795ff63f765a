//! An on-disk copy of the objects that DNS names are built from, so that a node can serve its pods after starting
//! without a control plane.
//!
//! The file holds the objects as the API returned them, and is replaced atomically and durably. A damaged file, or one
//! of another format, is ignored and rewritten once the API server is reachable.

use bytes::Bytes;
use orlop_apimachinery::Object;
use orlop_apimachinery::raw::JsonText;
use orlop_client::{Cache, Delta};
use orlop_durable::StagedFile;
use serde::Deserialize;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::sync::Arc;

const VERSION: u32 = 1;
/// The maximum file size. In a larger cluster, DNS still works but needs the control plane at startup.
const MAX_BYTES: u64 = 128 << 20;

#[derive(Deserialize, Default)]
struct Record {
    version: u32,
    #[serde(default)]
    services: Vec<JsonText<'static>>,
    #[serde(default)]
    slices: Vec<JsonText<'static>>,
    #[serde(default)]
    settings: Vec<JsonText<'static>>,
}

/// The caches that are saved.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) services: Cache,
    pub(crate) slices: Cache,
    pub(crate) settings: Cache,
}

/// The saved objects, as add events.
#[derive(Default)]
pub(crate) struct Restored {
    pub(crate) services: Vec<Delta>,
    pub(crate) slices: Vec<Delta>,
    pub(crate) settings: Vec<Delta>,
}

impl Sources {
    /// Returns a counter that changes whenever any object does.
    pub(crate) fn changes(&self) -> u64 {
        self.services.changes() + self.slices.changes() + self.settings.changes()
    }

    /// Replaces the file.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let mut out = BufWriter::new(StagedFile::create(path, orlop_durable::PRIVATE)?);
        write!(out, "{{\"version\":{VERSION}")?;
        for (key, cache) in
            [("services", &self.services), ("slices", &self.slices), ("settings", &self.settings)]
        {
            write!(out, ",\"{key}\":[")?;
            for (n, object) in cache.list().iter().enumerate() {
                if n > 0 {
                    out.write_all(b",\n")?;
                }
                out.write_all(&object.bytes())?;
            }
            out.write_all(b"]")?;
        }
        out.write_all(b"}\n")?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?.commit()
    }
}

fn read(path: &Path) -> io::Result<Record> {
    let mut text = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut text)?;
    let record: Record = serde_json::from_slice(&text)?;
    if record.version == VERSION {
        Ok(record)
    } else {
        Err(io::Error::other("unsupported checkpoint version"))
    }
}

/// Reads the file. Returns `None` if it is missing or unusable.
pub(crate) fn load(path: &Path) -> Option<Restored> {
    let record = match read(path) {
        Ok(record) => record,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring the DNS checkpoint");
            return None;
        }
    };
    let delta = |raw: JsonText<'static>| {
        let object = Object::from_json(Bytes::from(raw.0.into_owned())).ok()?;
        Some(Delta { old: None, new: Some(Arc::new(object)) })
    };
    let all = |objects: Vec<JsonText<'static>>| objects.into_iter().filter_map(delta).collect();
    Some(Restored {
        services: all(record.services),
        slices: all(record.slices),
        settings: all(record.settings),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Gvr;
    use orlop_client::{Informer, ListOptions};
    use orlop_testkit::MemoryApi;
    use serde_json::json;
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn objects_survive_a_restart() {
        let (api, cancel) = (MemoryApi::new(), CancellationToken::new());
        let gvrs = [
            Gvr::new("", "v1", "services"),
            Gvr::new("discovery.k8s.io", "v1", "endpointslices"),
            Gvr::new("", "v1", "configmaps"),
        ];
        for (gvr, name) in [(&gvrs[0], "web"), (&gvrs[0], "db"), (&gvrs[2], "kube-dns")] {
            api.put(gvr, json!({"metadata": {"name": name, "namespace": "shop"}})).unwrap();
        }
        let mut caches = Vec::new();
        for gvr in gvrs {
            let (cache, run) = Informer::new(api.client(), gvr, ListOptions::default()).start(cancel.clone());
            tokio::spawn(run);
            assert!(cache.synced().await);
            caches.push(cache);
        }
        let [services, slices, settings] = <[Cache; 3]>::try_from(caches).ok().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dns.json");
        assert!(load(&path).is_none());
        Sources { services, slices, settings }.write(&path).unwrap();
        cancel.cancel();
        let known = load(&path).unwrap();
        let names = |deltas: &[Delta]| {
            let mut names: Vec<_> =
                deltas.iter().map(|d| d.new.as_ref().unwrap().name().to_owned()).collect();
            names.sort();
            names
        };
        assert_eq!(names(&known.services), ["db", "web"]);
        assert!(known.slices.is_empty());
        assert_eq!(names(&known.settings), ["kube-dns"]);
        for bad in ["", "{", r#"{"version":2}"#, r#"{"version":1,"services":{}}"#] {
            std::fs::write(&path, bad).unwrap();
            assert!(load(&path).is_none(), "{bad}");
        }
        let format_1 = r#"{"version":1,"services":[{"metadata":{"name":"web"}}],"slices":[],"settings":[]}"#;
        std::fs::write(&path, format_1).unwrap();
        assert_eq!(names(&load(&path).unwrap().services), ["web"]);
    }
}
