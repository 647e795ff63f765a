//! The handles of all pod workers. Other parts of the agent use them to observe and signal pods.

use crate::pod::handle::Handle;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The handles of the running workers, by pod UID.
#[derive(Default)]
pub(crate) struct Registry {
    handles: Mutex<HashMap<Box<str>, Arc<Handle>>>,
    /// Notified after a pod was added, changed or removed. It has one waiter.
    pub(crate) changed: Notify,
}

impl Registry {
    pub(crate) fn insert(&self, handle: Arc<Handle>) {
        self.handles.lock().insert(handle.uid.clone(), handle);
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.handles.lock().remove(uid);
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Arc<Handle>> {
        self.handles.lock().get(uid).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Handle>> {
        self.handles.lock().values().cloned().collect()
    }

    pub(crate) fn devices_changed(&self) {
        self.all().iter().for_each(|pod| pod.devices_changed());
    }

    /// Adds a pod with one running container and no worker.
    #[cfg(test)]
    pub(crate) fn put_for_tests(
        &self,
        uid: &str,
        pod: Arc<k8s_openapi::api::core::v1::Pod>,
        container: &str,
        id: &str,
    ) {
        let handle = Handle::new(uid, false, pod, false);
        handle.publish_for_tests(container, id);
        self.insert(handle);
    }

    /// Finds a pod by name. If several have the name, prefers one that has not finished.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<Arc<Handle>> {
        let named: Vec<Arc<Handle>> = self
            .all()
            .into_iter()
            .filter(|h| {
                let p = h.published();
                p.pod.metadata.namespace.as_deref() == Some(namespace)
                    && p.pod.metadata.name.as_deref() == Some(name)
            })
            .collect();
        named.iter().find(|h| !h.published().is_finished).or(named.first()).cloned()
    }
}
