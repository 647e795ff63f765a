//! API Priority and Fairness: each request belongs to a flow, each flow to a priority level, and each level has a
//! number of seats.
//!
//! A request runs immediately if a seat is free, which is always the case on an idle server. If a level is full, its
//! flows wait in queues and take turns, so a client that floods the server only delays itself.
//!
//! Source: `apiserver/pkg/util/flowcontrol`.

mod level;
mod objects;
mod schema;
mod shares;

pub(crate) use level::{Rejection, Seat};
pub(crate) use objects::run;

use crate::path::Route;
use arc_swap::ArcSwap;
use http::{HeaderValue, Response};
use level::Level;
use orlop_admission::query::Query;
use orlop_apimachinery::UserInfo;
use orlop_auth::authz::Attributes;
use orlop_cacher::cache::{Entry, WatchCache};
use orlop_registry::flowcontrol::{GROUP, flow_schemas, priority_levels};
use orlop_registry::{Row, at, find};
use parking_lot::Mutex;
use schema::Schema;
use serde_json::Value;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// A list takes one seat for this many objects, up to [`MAX_SEATS`].
const OBJECTS_PER_SEAT: usize = 100;
const MAX_SEATS: usize = 10;

/// All priority levels and FlowSchemas.
pub(crate) struct Fairness {
    /// The total number of seats.
    seats: usize,
    /// How long a request may wait for a seat.
    max_wait: Duration,
    known: Mutex<Configuration>,
    now: ArcSwap<Plan>,
}

/// The API objects, by name.
#[derive(Default)]
struct Configuration {
    schemas: BTreeMap<String, Value>,
    levels: BTreeMap<String, Value>,
}

/// The configuration derived from the API objects.
#[derive(Default)]
struct Plan {
    /// In matching order.
    schemas: Vec<Schema>,
    levels: BTreeMap<String, Arc<Level>>,
}

/// The FlowSchema and priority level of a request, for the response headers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Classification {
    pub(crate) schema: Option<HeaderValue>,
    pub(crate) level: Option<HeaderValue>,
}

impl Classification {
    /// Adds the classification headers to a response.
    pub(crate) fn add_headers<B>(self, mut answer: Response<B>) -> Response<B> {
        for (name, uid) in [
            ("x-kubernetes-pf-flowschema-uid", self.schema),
            ("x-kubernetes-pf-prioritylevel-uid", self.level),
        ] {
            if let Some(uid) = uid {
                answer.headers_mut().insert(name, uid);
            }
        }
        answer
    }
}

impl Fairness {
    /// Follows the objects in `cache`. Call this before the cache is loaded. The defaults apply until objects are
    /// stored.
    pub(crate) fn follow(cache: &WatchCache, seats: usize, max_wait: Duration) -> Arc<Self> {
        let fairness = Self { seats, max_wait, known: Mutex::default(), now: ArcSwap::default() };
        let fairness = Arc::new(fairness);
        fairness.plan();
        for (resource, is_schema) in [("flowschemas", true), ("prioritylevelconfigurations", false)] {
            let Some(cacher) = find(GROUP, "v1", resource).and_then(|row| cache.cacher(row)) else {
                continue;
            };
            let following = fairness.clone();
            cacher.observe(Box::new(move |name, _, new: Option<&Arc<Entry>>| {
                let object = new.map(|entry| entry.object().to_value());
                following.set(name, object, is_schema);
            }));
        }
        fairness
    }

    fn set(&self, name: &str, object: Option<Value>, is_schema: bool) {
        let mut known = self.known.lock();
        let objects = if is_schema { &mut known.schemas } else { &mut known.levels };
        let before = match &object {
            Some(object) => objects.insert(name.to_owned(), object.clone()),
            None => objects.remove(name),
        };
        drop(known);
        // Most changes affect only the status.
        let spec = |object: &Option<Value>| object.as_ref().and_then(|object| object.get("spec").cloned());
        if spec(&before) != spec(&object) || before.is_none() {
            self.plan();
        }
    }

    /// Rebuilds the plan. A level keeps its seats and queues as long as its name exists.
    fn plan(&self) {
        let known = self.known.lock();
        let before = self.now.load();
        let name = |object: &Value| {
            at(object, &["metadata", "name"]).and_then(Value::as_str).unwrap_or_default().to_owned()
        };
        let complete = |stored: &BTreeMap<String, Value>, defaults: Vec<Value>| {
            let mut all = stored.clone();
            // The two mandatory objects of each kind always apply. The other defaults apply only until objects are
            // stored, because users may delete them.
            let count = if stored.is_empty() { defaults.len() } else { 2 };
            for object in defaults.into_iter().take(count) {
                all.entry(name(&object)).or_insert(object);
            }
            all
        };
        let configured = complete(&known.levels, priority_levels());
        let sum: i64 = configured.values().map(level::shares).sum();
        let mut levels = BTreeMap::new();
        for (name, object) in &configured {
            let kept = before.levels.get(name).cloned().unwrap_or_default();
            kept.configure(object, self.seats, sum);
            levels.insert(name.clone(), kept);
        }
        let schemas = complete(&known.schemas, flow_schemas());
        let mut schemas: Vec<Schema> =
            schemas.values().filter_map(|object| Schema::read(object, &levels)).collect();
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        self.now.store(Arc::new(Plan { schemas, levels }));
    }

    /// Acquires a seat for a request, waiting if necessary.
    pub(crate) async fn enter(
        &self,
        user: &UserInfo,
        asked: &Attributes<'_>,
        width: impl FnOnce() -> usize,
    ) -> (Classification, Result<Option<Seat>, Rejection>) {
        let plan = self.now.load_full();
        let Some(schema) = plan.schemas.iter().find(|schema| schema.matches(user, asked)) else {
            // The catch-all schema matches every user that has a group.
            return (Classification::default(), Ok(None));
        };
        let classification = Classification { schema: schema.uid.clone(), level: schema.level_uid.clone() };
        let began = std::time::Instant::now();
        if schema.is_exempt {
            crate::metrics::seated(&schema.name, &schema.level_name, None, began);
            return (classification, Ok(None));
        }
        let mut flow = DefaultHasher::new();
        schema.name.hash(&mut flow);
        schema.distinguisher(user, asked).hash(&mut flow);
        let seat = Level::enter(&schema.level, flow.finish(), width(), self.max_wait).await;
        crate::metrics::seated(&schema.name, &schema.level_name, seat.as_ref().err(), began);
        (classification, seat.map(Some))
    }

    /// Returns the seats of each level: nominal, current limit, executing and queued.
    pub(crate) fn seats(&self) -> Vec<(String, [usize; 4])> {
        let seats =
            |level: &Level| level.with(|state| [state.nominal, state.limit, state.taken, state.waiting]);
        self.now.load().levels.iter().map(|(name, level)| (name.clone(), seats(level))).collect()
    }

    /// Lends unused seats to the levels that need them.
    pub(crate) fn share(&self) {
        let levels: Vec<Arc<Level>> = self.now.load().levels.values().cloned().collect();
        shares::share(&levels, self.seats);
    }
}

/// Returns the seats that a list or the start of a watch takes, which depends on how many objects it reads.
pub(crate) fn width(cache: &WatchCache, route: &Route, verb: &str, query: &Query) -> usize {
    let Route::Resource(path) = route else { return 1 };
    if !matches!(verb, "list" | "watch")
        || (verb == "watch" && !matches!(query.get("resourceVersion"), "" | "0"))
    {
        return 1;
    }
    let row: Option<Row> = cache.resources.find(&path.group, &path.version, &path.resource);
    let count = row.and_then(|row| cache.cacher(&row)).map_or(0, |cacher| cacher.len());
    let limit = query.number("limit").ok().flatten().and_then(|limit| usize::try_from(limit).ok());
    let read = limit.filter(|limit| *limit > 0).map_or(count, |limit| count.min(limit));
    read.div_ceil(OBJECTS_PER_SEAT).clamp(1, MAX_SEATS)
}
