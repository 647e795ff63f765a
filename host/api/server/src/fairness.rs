//! Priority and fairness: a request is of a flow, a flow of a level, and a level has so many seats.
//!
//! Who finds a seat sits down at once, which is all that an idle server does. Where a level is full, its flows wait in queues
//! and take turns, so that one that floods the server waits behind itself alone.
//!
//! Source: `apiserver/pkg/util/flowcontrol`.

mod level;
mod objects;
mod schema;
mod shares;

pub(crate) use level::{Refused, Seat};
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

/// Objects that a list reads for each of its seats, and the most that it takes.
const OBJECTS: usize = 100;
const MAX_SEATS: usize = 10;

/// All levels and schemas.
pub(crate) struct Fairness {
    /// Seats of the whole server.
    seats: usize,
    /// How long somebody waits for his.
    max_wait: Duration,
    known: Mutex<Known>,
    now: ArcSwap<Plan>,
}

/// The objects, by name.
#[derive(Default)]
struct Known {
    schemas: BTreeMap<String, Value>,
    levels: BTreeMap<String, Value>,
}

/// What follows from them.
#[derive(Default)]
struct Plan {
    /// In the order in which they are tried.
    schemas: Vec<Schema>,
    levels: BTreeMap<String, Arc<Level>>,
}

/// How a request was judged, for the headers of its answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Classification {
    pub(crate) schema: Option<HeaderValue>,
    pub(crate) level: Option<HeaderValue>,
}

impl Classification {
    /// The answer with the headers that say it.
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
    /// Follows the objects in `cache`; call it before the cache is loaded. Until there are any, those count that every
    /// cluster has.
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
        // Most changes are of the status.
        let spec = |object: &Option<Value>| object.as_ref().and_then(|object| object.get("spec").cloned());
        if spec(&before) != spec(&object) || before.is_none() {
            self.plan();
        }
    }

    /// Makes the plan anew. A level keeps its seats and queues as long as it has its name.
    fn plan(&self) {
        let known = self.known.lock();
        let before = self.now.load();
        let name = |object: &Value| {
            at(object, &["metadata", "name"]).and_then(Value::as_str).unwrap_or_default().to_owned()
        };
        let complete = |stored: &BTreeMap<String, Value>, defaults: Vec<Value>| {
            let mut all = stored.clone();
            // Two of each are always there; the others until somebody could have removed them.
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

    /// Finds a seat for a request, or waits for one.
    pub(crate) async fn enter(
        &self,
        user: &UserInfo,
        asked: &Attributes<'_>,
        width: impl FnOnce() -> usize,
    ) -> (Classification, Result<Option<Seat>, Refused>) {
        let plan = self.now.load_full();
        let Some(schema) = plan.schemas.iter().find(|schema| schema.matches(user, asked)) else {
            // The last one matches everybody who has a group.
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

    /// The seats of each level: its own, those that it has, that are taken, and that are waited for.
    pub(crate) fn seats(&self) -> Vec<(String, [usize; 4])> {
        let seats =
            |level: &Level| level.with(|state| [state.nominal, state.limit, state.taken, state.waiting]);
        self.now.load().levels.iter().map(|(name, level)| (name.clone(), seats(level))).collect()
    }

    /// Lends seats that nobody wants to levels that need them.
    pub(crate) fn share(&self) {
        let levels: Vec<Arc<Level>> = self.now.load().levels.values().cloned().collect();
        shares::share(&levels, self.seats);
    }
}

/// Seats that a list or the beginning of a watch takes: it reads many objects.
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
    read.div_ceil(OBJECTS).clamp(1, MAX_SEATS)
}
