//! Limits concurrency in total and for each client, so that one pod cannot starve the others.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The permits in use, in total and by client.
pub(crate) struct Limits {
    all: usize,
    of_one: usize,
    inside: Mutex<HashMap<IpAddr, usize>>,
}

/// A permit, which is released when it is dropped.
pub(crate) struct Permit {
    limits: Arc<Limits>,
    client: IpAddr,
}

impl Limits {
    pub(crate) fn new(all: usize, of_one: usize) -> Arc<Self> {
        Arc::new(Self { all, of_one, inside: Mutex::default() })
    }

    /// Acquires a permit for a client. Returns `None` if a limit is reached.
    pub(crate) fn try_acquire(self: &Arc<Self>, client: IpAddr) -> Option<Permit> {
        let mut inside = self.inside.lock();
        if inside.values().sum::<usize>() >= self.all {
            return None;
        }
        let own = inside.entry(client).or_default();
        if *own >= self.of_one {
            return None;
        }
        *own += 1;
        Some(Permit { limits: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut inside = self.limits.inside.lock();
        if let Some(own) = inside.get_mut(&self.client) {
            *own -= 1;
            if *own == 0 {
                inside.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_use_all_permits() {
        let limits = Limits::new(3, 2);
        let (a, b): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let first = limits.try_acquire(a);
        let _second = limits.try_acquire(a);
        assert!(first.is_some() && limits.try_acquire(a).is_none());
        let _third = limits.try_acquire(b);
        assert!(limits.try_acquire(b).is_none(), "all permits are in use");
        drop(first);
        assert!(limits.try_acquire(b).is_some());
        assert_eq!(limits.inside.lock().len(), 2);
    }
}
