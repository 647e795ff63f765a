//! How many may do something at once, and how many of them for the same client, so that one pod cannot keep the others out.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// See the module.
pub(crate) struct Limits {
    all: usize,
    of_one: usize,
    inside: Mutex<HashMap<IpAddr, usize>>,
}

/// One who is inside, until dropped.
pub(crate) struct Place {
    limits: Arc<Limits>,
    client: IpAddr,
}

impl Limits {
    pub(crate) fn new(all: usize, of_one: usize) -> Arc<Self> {
        Arc::new(Self { all, of_one, inside: Mutex::default() })
    }

    /// Lets a client in; `None` where there is no room.
    pub(crate) fn enter(self: &Arc<Self>, client: IpAddr) -> Option<Place> {
        let mut inside = self.inside.lock();
        if inside.values().sum::<usize>() >= self.all {
            return None;
        }
        let own = inside.entry(client).or_default();
        if *own >= self.of_one {
            return None;
        }
        *own += 1;
        Some(Place { limits: self.clone(), client })
    }
}

impl Drop for Place {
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
    fn one_client_leaves_room_for_others() {
        let limits = Limits::new(3, 2);
        let (a, b): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let first = limits.enter(a);
        let _second = limits.enter(a);
        assert!(first.is_some() && limits.enter(a).is_none());
        let _third = limits.enter(b);
        assert!(limits.enter(b).is_none(), "all places are taken");
        drop(first);
        assert!(limits.enter(b).is_some());
        assert_eq!(limits.inside.lock().len(), 2);
    }
}
