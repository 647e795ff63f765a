//! Remembers the last result of a hook that depends only on the plugin's fields of a pod. Consecutive pods usually agree
//! on those, even if they are in different classes.

/// The last pod and its result.
#[derive(Debug)]
pub(super) struct LastResult<T> {
    is_enabled: bool,
    last: Option<(Vec<u8>, T)>,
}

impl<T: Clone> LastResult<T> {
    pub(super) const fn new(is_enabled: bool) -> Self {
        Self { is_enabled, last: None }
    }

    pub(super) fn get(&self, pod: &[u8]) -> Option<T> {
        self.last.as_ref().filter(|(last, _)| last == pod).map(|(_, result)| result.clone())
    }

    pub(super) fn set(&mut self, pod: &[u8], result: &T) {
        self.last = self.is_enabled.then(|| (pod.to_vec(), result.clone()));
    }

    pub(super) fn clear(&mut self) {
        self.last = None;
    }
}
