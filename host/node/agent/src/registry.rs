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
        pod: Arc<orlop_types::core::v1::Pod>,
        container: &str,
        id: &str,
    ) {
        let handle = Handle::new(uid, false, pod, false);
        handle.publish_for_tests(container, id);
        self.insert(handle);
    }

    /// Finds a pod by name. If several have the name, the others are force-deleted predecessors of the newest.
    ///
    /// `uid` is that of the API object. It does not apply to a static pod, whose mirror has its own.
    pub(crate) fn find(&self, namespace: &str, name: &str, uid: Option<&str>) -> Option<Arc<Handle>> {
        let mut all = self.all();
        all.retain(|handle| handle.is_static || uid.is_none_or(|uid| *handle.uid == *uid));

        let named = all.into_iter().filter_map(|handle| {
            let published = handle.published();
            let meta = &published.pod.metadata;
            let is_named = meta.namespace.as_deref() == Some(namespace) && meta.name.as_deref() == Some(name);
            // Timestamps have whole seconds.
            let rank = (!handle.is_terminating(), meta.creation_timestamp.clone(), !published.is_finished);
            is_named.then(|| (rank, handle.clone()))
        });
        named.max_by(|a, b| a.0.cmp(&b.0)).map(|(_, handle)| handle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_means_the_newest_pod_while_its_predecessors_terminate() {
        let registry = Registry::default();
        for second in 10..40 {
            let created = format!("2026-01-01T00:00:{second}Z");
            let pod =
                json!({"metadata": {"namespace": "default", "name": "db-0", "creationTimestamp": created}});
            registry.put_for_tests(&created, Arc::new(serde_json::from_value(pod).unwrap()), "db", "id");
            assert_eq!(*registry.find("default", "db-0", None).unwrap().uid, created);
        }
        assert!(registry.find("other", "db-0", None).is_none());
    }

    #[test]
    fn a_deleted_pod_that_still_runs_does_not_stand_in_for_its_successor() {
        let registry = Registry::default();
        let pod = json!({"metadata": {"namespace": "default", "name": "p"}});
        let pod: Arc<orlop_types::core::v1::Pod> = Arc::new(serde_json::from_value(pod).unwrap());

        registry.put_for_tests("old", pod.clone(), "c", "id");
        assert!(registry.find("default", "p", Some("new")).is_none());

        registry.get("old").unwrap().gone();
        registry.insert(Handle::new("new", false, pod, true));
        assert_eq!(&*registry.find("default", "p", None).unwrap().uid, "new");
        assert_eq!(&*registry.find("default", "p", Some("new")).unwrap().uid, "new");
    }
}
