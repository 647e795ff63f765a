//! Decides whether a controller is degraded: keys keep failing, and nothing shows that it works for others.
//!
//! Only a completed write shows that, because an empty plan may mean that the controller is not responsible for the
//! object. The result is only reported. It never stops or slows the controller, so a tenant's objects cannot either.

use crate::keys::Key;
use std::collections::HashSet;

/// The number of failures without progress that makes a controller degraded. One key reaches it after 2.5 s of backoff.
const MAX_FAILURES: u32 = 10;

/// The failures of one controller since its last completed write.
#[derive(Default)]
pub(crate) struct Progress {
    has_written: bool,
    /// The keys that have failed, and have not succeeded since.
    failing: HashSet<Key>,
    failures: u32,
    /// The namespace of the first failure, or its name if it has none.
    first_tenant: Option<Box<str>>,
    has_several_tenants: bool,
}

impl Progress {
    pub(crate) fn failed(&mut self, key: &Key) {
        let tenant = if key.namespace.is_empty() { &key.name } else { &key.namespace };
        self.has_several_tenants |= self.first_tenant.get_or_insert_with(|| tenant.clone()) != tenant;
        self.failures = self.failures.saturating_add(1);
        self.failing.insert(key.clone());
    }

    pub(crate) fn succeeded(&mut self, key: &Key, has_written: bool) {
        self.has_written |= has_written;
        if !self.failing.is_empty() && (has_written || self.failing.remove(key) && self.failing.is_empty()) {
            *self = Self { has_written: self.has_written, ..Self::default() };
        }
    }

    pub(crate) const fn is_degraded(&self) -> bool {
        self.failures >= MAX_FAILURES && (!self.has_written || self.has_several_tenants)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(progress: &mut Progress, name: &str) {
        for _ in 0..MAX_FAILURES {
            progress.failed(&Key::named(name));
        }
    }

    #[test]
    fn empty_plans_for_other_keys_are_no_progress() {
        let mut progress = Progress::default();
        fail(&mut progress, "a");
        progress.succeeded(&Key::named("unmanaged"), false);
        assert!(progress.is_degraded());

        progress.succeeded(&Key::named("a"), false);
        assert!(!progress.is_degraded());
    }

    #[test]
    fn one_tenant_does_not_degrade_a_controller_that_has_written() {
        let mut progress = Progress::default();
        progress.succeeded(&Key::named("good"), true);
        fail(&mut progress, "a");
        assert!(!progress.is_degraded());

        fail(&mut progress, "b");
        assert!(progress.is_degraded());
        progress.succeeded(&Key::named("good"), true);
        assert!(!progress.is_degraded());
    }
}
