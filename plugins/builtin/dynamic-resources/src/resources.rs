//! The plugin's hooks.

use crate::binding::Reserved;
use crate::fit::{self, Fit, Unfit};
use orlop_claims::{BUDGET, PodClaims, RowCache, Tracker};
use orlop_devices::{Candidate, Demand, Located, Selectors, Unsatisfied};
use orlop_sdk::scheduler::{
    BatchPlugin, Decision, Delta, Explanation, MAX_OFFERED, Mirror, Node, ObjectChange, OfferedDevice,
    Placement, Prepared, Reason, Stale, Synced, Verdict, Write, dictionary, pack,
};
use orlop_sdk::serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// The plugin.
pub struct DynamicResources {
    binding_timeout: Duration,
    mirror: Mirror,
    tracker: Tracker,
    cache: RowCache<Fit>,
    /// Those that have claims.
    classes: BTreeMap<u32, PodClaims>,
    /// A pod, and the order in which its devices are tried.
    preferred: Option<(PodClaims, Vec<String>)>,
    reserved: HashMap<u64, Reserved>,
}

impl DynamicResources {
    fn evaluate(&mut self, class: u32, rows: &[u32]) -> Vec<Fit> {
        let Some(pod) = self.classes.get(&class) else { return Vec::new() };
        fit::evaluate((&mut self.tracker, &mut self.cache), &self.mirror, pod, rows, &mut { BUDGET })
    }

    /// Passes the placed pods of a delta to the tracker, instead of the mirror.
    fn follow(&mut self, delta: &mut Delta) {
        self.tracker.sync(delta);
        delta.take_dictionary(dictionary::PODS);
    }

    fn finish(&mut self, placement: &Placement) {
        if let Some(reserved) = self.reserved.remove(&placement.pod) {
            self.tracker.finish(placement.pod, &reserved.pod, &self.mirror);
        }
    }
}

fn offered(candidate: &Candidate<'_>) -> OfferedDevice {
    let (Located { slice, device, .. }, (used, used_after)) = (candidate.located, candidate.fullness());
    OfferedDevice {
        driver: slice.driver.clone(),
        pool: slice.pool.name.clone(),
        name: device.name.clone(),
        request: candidate.request.to_owned(),
        attributes: json!(device.attributes),
        capacity: device.capacity.iter().map(|(name, capacity)| (name.clone(), capacity.value)).collect(),
        allow_multiple_allocations: device.allow_multiple_allocations,
        used,
        used_after,
    }
}

impl BatchPlugin for DynamicResources {
    fn new(args: &[u8]) -> Result<Self, String> {
        Ok(Self {
            binding_timeout: crate::args::binding_timeout(args)?,
            mirror: Mirror::default(),
            tracker: Tracker::new(Selectors::default()),
            cache: RowCache::default(),
            classes: BTreeMap::new(),
            preferred: None,
            reserved: HashMap::new(),
        })
    }

    fn sync(&mut self, mut delta: Delta) -> Synced {
        self.follow(&mut delta);
        self.mirror.apply(delta);
        // A pod on one node can take devices, or allocate a shared claim, that matter on others.
        Synced {
            checksum: self.mirror.checksum(),
            stale: Stale::Classes(self.classes.keys().copied().collect()),
        }
    }

    fn objects(&mut self, full: bool, changes: Vec<ObjectChange>) -> Stale {
        self.tracker.objects(full, changes);
        // Every class that has claims is prepared again.
        Stale::Nothing
    }

    fn pre_enqueue(&mut self, pod: &Value) -> Option<String> {
        self.tracker.check(&PodClaims::of(pod)?).err()
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let Some(pod) = PodClaims::of(pod) else { return Ok(Prepared::skip()) };
        let needs = self.tracker.needs(&pod, &self.mirror);
        self.classes.insert(class, pod);
        let skip_score = !needs.as_ref().is_ok_and(|needs| needs.has_alternatives());
        // As in Kubernetes, a selector that fails on one node stops the pod, so that the mistake is noticed.
        let rejected = needs.err().or_else(|| {
            self.evaluate(class, &[]).iter().find_map(|fit| match fit.as_ref().err()?.as_ref() {
                Unfit::Devices(error @ Unsatisfied::Selector { .. }) => Some(error.to_string()),
                _ => None,
            })
        });
        Ok(Prepared {
            skip_score,
            reads_objects: true,
            rejected: rejected.map(Reason::unresolvable),
            ..Prepared::default()
        })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let fits = self.evaluate(class, rows);
        pack(fits.len(), |row| fits.get(row).is_some_and(Result::is_ok))
    }

    fn score_raw(&mut self, class: u32, rows: &[u32]) -> Vec<i64> {
        self.evaluate(class, rows).into_iter().map(|fit| fit.unwrap_or(0).try_into().unwrap_or(0)).collect()
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        for fit in self.evaluate(class, rows) {
            // As in Kubernetes, no pod is preempted for its devices.
            fit.err()
                .into_iter()
                .for_each(|unfit| explanation.because(Reason::unresolvable(unfit.to_string())));
            explanation.end_row();
        }
        explanation
    }

    fn overlay(&mut self, class: u32, mut delta: Delta) -> Vec<u64> {
        self.follow(&mut delta);
        let (pod, mut budget) = (self.classes.get(&class), BUDGET);
        self.mirror.overlay(delta, |mirror, slot| {
            let (Some(pod), Ok(row)) = (pod, u32::try_from(slot)) else { return true };
            self.tracker.row_changed(slot);
            let fits = fit::evaluate((&mut self.tracker, &mut self.cache), mirror, pod, &[row], &mut budget);
            self.tracker.row_changed(slot);
            fits.iter().all(Result::is_ok)
        })
    }

    fn offer_devices(&mut self, pod: &Value, slot: u32) -> Vec<OfferedDevice> {
        let Some(pod) = PodClaims::of(pod) else { return Vec::new() };
        let node = Node::new(&self.mirror, slot as usize);
        let needs = self.tracker.needs_of_placed(&pod, &self.mirror);
        let demands = needs.and_then(|needs| self.tracker.demands(&pod, &needs, &node)).unwrap_or_default();
        let demands: Vec<&Demand> = demands.iter().map(AsRef::as_ref).collect();
        let candidates = self.tracker.allocator(&node, true).candidates(&demands, &mut { BUDGET });
        let mut seen = BTreeSet::new();
        candidates.iter().filter(|it| seen.insert(it.located.id())).take(MAX_OFFERED).map(offered).collect()
    }

    fn prefer_devices(&mut self, pod: &Value, devices: Vec<String>) {
        self.preferred = PodClaims::of(pod).map(|pod| (pod, devices));
    }

    fn reserve(&mut self, placement: Placement) -> Result<(), String> {
        let Some(pod) = PodClaims::of(&placement.fields) else { return Ok(()) };
        let (_, preferred) = self.preferred.take().filter(|(other, _)| *other == pod).unwrap_or_default();
        let node = Node::new(&self.mirror, placement.slot as usize);
        let claims = self.tracker.reserve(placement.pod, &pod, &node, &preferred)?;
        self.reserved.insert(placement.pod, Reserved { pod, claims, is_written: false });
        Ok(())
    }

    fn unreserve(&mut self, placement: Placement) -> Vec<Decision> {
        self.finish(&placement);
        Vec::new()
    }

    fn pre_bind(&mut self, placement: Placement) -> (Verdict, Vec<Write>) {
        match self.reserved.get_mut(&placement.pod) {
            Some(reserved) => reserved.pre_bind(&placement, &self.tracker, self.binding_timeout),
            None if PodClaims::of(&placement.fields).is_none() => (Verdict::Allow, Vec::new()),
            None => (Verdict::reject("the pod's devices are no longer reserved"), Vec::new()),
        }
    }

    fn post_bind(&mut self, placement: Placement) {
        self.finish(&placement);
    }
}
