//! What one decision has read. Its writes take their preconditions from this, and its deletions verify it.

use super::changed;
use crate::cache::Shared;
use crate::controller::Controller;
use crate::desired::{ObjectId, is_same};
use crate::filter::{Filter, Property};
use crate::paths::Paths;
use futures::{StreamExt, TryStreamExt, stream};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ApiError;
use orlop_client::informer::has_same_content;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The number of reads that are verified at the same time.
const MAX_CONCURRENT: usize = 16;

/// Which changes of an object invalidate a read.
#[derive(Clone)]
pub(crate) enum Comparison {
    Whole,
    Fields(Arc<Paths>),
    /// For the primary and its children, whose status changes all the time. It counts only while the decision can be
    /// repeated at no cost.
    Subject,
    /// The read followed [`Controller::catch_up`].
    Verified,
}

struct Read {
    shared: Arc<Shared>,
    filter: Filter,
    objects: Vec<Arc<Object>>,
    comparison: Comparison,
}

#[derive(Default)]
pub(crate) struct ReadSet {
    /// Whether an earlier attempt was stale, so that this one must catch up before each read.
    pub(crate) is_retry: bool,
    pub(crate) is_stale: bool,
    reads: Vec<Read>,
    /// The number of reads that are verified.
    verified: usize,
    /// The number of reads whose objects are in `latest`. Most decisions write nothing, and never need it.
    indexed: usize,
    /// The last known state of each object. `None` means that it does not exist.
    latest: HashMap<ObjectId, Option<Arc<Object>>>,
    written: HashSet<ObjectId>,
}

impl ReadSet {
    pub(crate) fn new(is_retry: bool) -> Self {
        Self { is_retry, ..Self::default() }
    }

    pub(crate) fn add(
        &mut self,
        shared: Arc<Shared>,
        filter: Filter,
        objects: Vec<Arc<Object>>,
        comparison: Comparison,
    ) {
        self.reads.push(Read { shared, filter, objects, comparison });
    }

    /// Returns `None` if the decision knows nothing about the object.
    pub(crate) fn latest(&mut self, id: &ObjectId) -> Option<&Option<Arc<Object>>> {
        self.index();
        self.latest.get(id)
    }

    /// Returns every version of a resource's objects that the decision has read, and the last that it has written.
    pub(crate) fn versions<'s>(&'s self, gvr: &'s Gvr) -> impl Iterator<Item = &'s Arc<Object>> {
        let read =
            self.reads.iter().filter(move |read| read.shared.gvr == *gvr).flat_map(|read| &read.objects);
        let written = self.written.iter().filter(move |id| id.gvr == *gvr);
        read.chain(written.filter_map(|id| self.latest.get(id)?.as_ref()))
    }

    /// Records the decision's own write, with the stored object if that is known.
    pub(crate) fn wrote(&mut self, id: &ObjectId, stored: Option<Arc<Object>>) {
        self.index();
        self.written.insert(id.clone());
        match stored {
            Some(stored) => self.latest.insert(id.clone(), Some(stored)),
            None => self.latest.remove(id),
        };
    }

    fn index(&mut self) {
        for Read { shared, filter, objects, .. } in &self.reads[self.indexed..] {
            if let Property::Name(name) = &filter.property {
                let id = ObjectId {
                    gvr: shared.gvr.clone(),
                    namespace: filter.namespace.clone(),
                    name: name.clone(),
                };
                self.latest.insert(id, None);
            }
            self.latest.extend(objects.iter().map(|it| (ObjectId::of(&shared.gvr, it), Some(it.clone()))));
        }
        self.indexed = self.reads.len();
    }

    /// Fails with a conflict if a read would now have another result, apart from the decision's own writes. Each read is
    /// verified once.
    pub(crate) async fn verify(
        &mut self,
        controller: &Controller,
        has_effects: bool,
    ) -> Result<(), ApiError> {
        let mut unverified = Vec::new();
        for read in &self.reads[self.verified..] {
            if !matches!(read.comparison, Comparison::Verified) {
                unverified.push(controller.catch_up(&read.shared, &read.filter));
            }
        }
        stream::iter(unverified).buffer_unordered(MAX_CONCURRENT).try_collect::<()>().await?;

        let ignores_status = has_effects || self.is_retry;
        if let Some(stale) =
            self.reads[self.verified..].iter().find(|it| !self.is_current(it, ignores_status))
        {
            self.is_stale = true;
            return Err(changed(stale.shared.gvr.group_resource()));
        }
        self.verified = self.reads.len();
        Ok(())
    }

    fn is_current(&self, read: &Read, ignores_status: bool) -> bool {
        let is_equal = |a: &Object, b: &Object| match &read.comparison {
            Comparison::Fields(paths) => !paths.differ(a, b) && a.uid() == b.uid(),
            Comparison::Subject
                if ignores_status && a.meta().resource_version != b.meta().resource_version =>
            {
                is_same(a, b)
            }
            _ => has_same_content(a, b),
        };
        let of_others = |objects: &[Arc<Object>]| -> Vec<Arc<Object>> {
            let is_foreign = |it: &&Arc<Object>| !self.written.contains(&ObjectId::of(&read.shared.gvr, it));
            objects.iter().filter(is_foreign).cloned().collect()
        };
        if matches!(read.comparison, Comparison::Verified) {
            return true;
        }

        let before = of_others(&read.objects);
        let now = of_others(&read.filter.select(&read.shared));
        before.len() == now.len() && before.iter().zip(&now).all(|(a, b)| is_equal(a, b))
    }
}
