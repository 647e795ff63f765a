//! Create and update: from a wished object through the gate ([`crate::admit`]) into the store.
//!
//! An update is a pure function from the stored object to the wished one, repeated where somebody
//! else was faster and the client did not insist on a revision.

mod commit;

pub(crate) use commit::Commit;

use crate::admit::{Asked, Change};
use crate::alloc::Claims;
use crate::cache::Entry;
use crate::core::{Core, RequestCx, Target, set_type};
use crate::decode::in_turn;
use crate::definitions;
use crate::managed::WriteKind;
use crate::metadata;
use crate::query::WriteQuery;
use crate::status;
use orlop_apimachinery::{Object, Status};
use orlop_registry::{Allocation, GenerationRule, Resource, Row, SubresourceKind};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How often an update is tried against a moving object.
pub(crate) const ATTEMPTS: usize = 16;
/// How often a generated name may be taken.
const NAME_ATTEMPTS: usize = 8;

/// What a write left behind.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) object: Arc<Object>,
    pub(crate) created: bool,
}

/// Which part of the object an update writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// All but the status.
    Main,
    /// `/status`, or what else has a strategy of its own.
    Status,
    /// A subresource that rewrites some field itself: scale, binding, finalize. Neither
    /// `prepare_*` of the strategy nor the client's metadata count.
    Field,
}

/// Makes the wished object of the stored one (`None` where there is none).
pub(crate) type Transform<'t> = dyn Fn(Option<&Value>) -> Result<Wish, Status> + Send + Sync + 't;

/// A wished object.
pub(crate) struct Wish {
    pub(crate) object: Value,
    /// How the change is recorded in `managedFields`.
    pub(crate) kind: WriteKind,
}

impl Core {
    /// POST: stores a new object.
    pub(crate) async fn create(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: Value,
        query: &WriteQuery,
    ) -> Result<Written, Status> {
        self.create_as(cx, target, Wish { object: body, kind: WriteKind::Update }, query).await
    }

    async fn create_as(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        wish: Wish,
        query: &WriteQuery,
    ) -> Result<Written, Status> {
        let row = target.row;
        if row.custom.as_ref().is_some_and(|c| c.terminating) {
            return Err(status::definition_terminating(&row.gvr));
        }
        let Wish { mut object, kind } = wish;
        metadata::settle_namespace(row, &mut object, target.namespace)?;
        let generated = target.name.is_empty() && metadata::text(&object, "name").is_empty();
        metadata::settle_name(&mut object, target.name)?;
        let has_version = !matches!(metadata::text(&object, "resourceVersion"), "" | "0");
        metadata::fill_for_create(cx, &mut object, row.strategy.generation_rule() == GenerationRule::Spec)?;
        let name = metadata::text(&object, "name").to_owned();
        let named = Target { name: &name, ..*target };
        let asked = Asked { change: Change::Create, before: None, query };
        let mut object = self.admit(cx, &named, &asked, Wish { object, kind }).await?;
        // As upstream, a denial by admission comes first.
        if has_version {
            return Err(Status::bad_request("resourceVersion should not be set on objects to be created"));
        }
        let spec = (row.allocation == Allocation::Service).then(|| object["spec"].clone());
        // A dry run leaves the address with the built-in Service, so it cannot reserve it.
        if spec.is_some()
            && crate::bootstrap::release_dns_address(self, cx, target, &object, query.dry_run).await?
            && query.dry_run
        {
            self.check_quotas(&named, self.consumption(target, None, None, Some(&object)).as_ref())?;
            return self.dry(row, &object, true);
        }
        let mut reservation = self.services.reserve(row, &mut object, None)?;
        let consumption = self.consumption(target, None, None, Some(&object));
        for attempt in 1.. {
            if query.dry_run {
                self.check_quotas(&named, consumption.as_ref())?;
                if !generated && self.fresh(row, target.namespace, &name).await?.is_some() {
                    return Err(Status::already_exists(&row.gvr, &name));
                }
                return self.dry(row, &object, true);
            }
            let name = metadata::text(&object, "name").to_owned();
            let named = Target { name: &name, ..*target };
            let mut claims = Claims::of(&reservation, &object).map_err(|e| status::from_storage(&e))?;
            claims.consumption = consumption.clone();
            match self.commit(&named, &object, 0, claims).await? {
                // Another master was quicker; its Service is here in a moment.
                Commit::Taken if attempt < NAME_ATTEMPTS => {
                    self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
                    drop(reservation);
                    if let Some(spec) = &spec {
                        object["spec"] = spec.clone();
                    }
                    reservation = self.services.reserve(row, &mut object, None)?;
                }
                Commit::Taken => return Err(Status::internal("the addresses of Services are in disorder")),
                Commit::Done(entry) => {
                    reservation.keep();
                    definitions::keep_defined(self, &named, entry.object()).await?;
                    return Ok(Written { object: self.view(row, &entry).await?, created: true });
                }
                Commit::Lost(_) if generated && attempt < NAME_ATTEMPTS => {
                    metadata::of(&mut object)?.remove("name");
                    metadata::settle_name(&mut object, "")?;
                }
                Commit::Lost(found) => {
                    let mut taken = Status::already_exists(&row.gvr, &name);
                    if found.is_some_and(|e| e.object().is_being_deleted()) {
                        taken.message = format!("object is being deleted: {}", taken.message);
                    }
                    return Err(taken);
                }
            }
        }
        Err(Status::internal("no name could be generated"))
    }

    /// PUT, PATCH and the writing subresources.
    pub(crate) async fn update(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        part: Part,
        create_missing: bool,
        query: &WriteQuery,
        transform: &Transform<'_>,
    ) -> Result<Written, Status> {
        let row = target.row;
        let mut current = self.cacher(row)?.get(&target.key());
        let mut fresh = false;
        for _ in 0..ATTEMPTS {
            if current.is_none() && !fresh {
                current = self.fresh(row, target.namespace, target.name).await?;
                fresh = true;
            }
            let Some(entry) = &current else {
                if !create_missing {
                    return Err(target.not_found());
                }
                let wish = in_turn(query.patch_bytes, || transform(None)).await?;
                metadata::must_be_named(&wish.object, target.name)?;
                let wished = metadata::text(&wish.object, "uid");
                if !wished.is_empty() {
                    return Err(Status::conflict(
                        &row.gvr,
                        target.name,
                        &format!("Precondition failed: UID in precondition: {wished}, UID in object meta: "),
                    ));
                }
                return self.create_as(cx, target, wish, query).await;
            };
            match self.update_once(cx, target, part, query, transform, entry, fresh).await? {
                Attempt::Done(written) => return Ok(written),
                Attempt::Again(latest) => {
                    current = latest;
                    fresh = true;
                }
                Attempt::Refresh => {
                    current = self.fresh(row, target.namespace, target.name).await?;
                    fresh = true;
                }
            }
        }
        Err(modified(target))
    }

    #[expect(clippy::too_many_arguments, reason = "one attempt of the loop above, split off for its length")]
    async fn update_once(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        part: Part,
        query: &WriteQuery,
        transform: &Transform<'_>,
        entry: &Arc<Entry>,
        fresh: bool,
    ) -> Result<Attempt, Status> {
        let row = target.row;
        let old_object = self.view(row, entry).await?;
        let mut old = old_object.to_value();
        if part == Part::Main {
            crate::schema::respell(row, &mut old);
        }
        let wish = match in_turn(query.patch_bytes + old_object.size(), || transform(Some(&old))).await {
            Ok(wish) => wish,
            // What the cache has may be old: judge a refusal by the store's state.
            Err(_) if !fresh => return Ok(Attempt::Refresh),
            Err(refusal) => return Err(refusal),
        };
        let Wish { object: mut new, kind } = wish;
        metadata::must_be_named(&new, target.name)?;
        metadata::settle_namespace(row, &mut new, target.namespace)?;
        metadata::settle_name(&mut new, target.name)?;
        let wanted =
            crate::query::resource_version(metadata::text(&new, "resourceVersion"))?.filter(|v| *v != 0);
        let revision = entry.object().meta().resource_version;
        if let Some(wanted) = wanted
            && wanted != revision
        {
            return if fresh { Err(modified(target)) } else { Ok(Attempt::Refresh) };
        }
        let wished_uid = metadata::text(&new, "uid");
        if !wished_uid.is_empty() && wished_uid != old_object.uid() {
            return Err(Status::conflict(
                &row.gvr,
                target.name,
                &format!(
                    "Precondition failed: UID in precondition: {wished_uid}, UID in object meta: {}",
                    old_object.uid()
                ),
            ));
        }
        metadata::carry_over(&mut new, &old)?;
        let asked = Asked { change: Change::Update(part, &old), before: Some(&old_object), query };
        let mut new = self.admit(cx, target, &asked, Wish { object: new, kind }).await?;
        match self.settle_owners(cx, target, query, kind, &old, &mut new).await {
            // What the cache has may be old.
            Err(_) if !fresh => return Ok(Attempt::Refresh),
            settled => settled?,
        }
        if !query.dry_run {
            self.fill_token(cx, target, part, &mut new).await?;
        }
        let turn = self.count_quota(target, part, revision, &mut new).await?;
        let reservation = self.services.reserve(row, &mut new, Some(&old))?;
        let changes_nothing = same(&new, &old);
        // What the cache has may be old, and only a commit finds that out: a change that was acknowledged a moment
        // ago may be the one that this write takes back.
        if (query.dry_run || changes_nothing) && !fresh {
            return Ok(Attempt::Refresh);
        }
        let consumption = self.consumption(target, Some(part), Some(&old), Some(&new));
        if query.dry_run && !changes_nothing {
            self.check_quotas(target, consumption.as_ref())?;
            return self.dry(row, &with_revision(new, revision), false).map(Attempt::Done);
        }
        if changes_nothing {
            reservation.keep();
            return Ok(Attempt::Done(Written { object: old_object, created: false }));
        }
        if self.is_released(row, &new) {
            // To remove a quota takes a turn, too.
            drop(turn);
            return match self.remove(target, revision, &old).await? {
                crate::delete::Removal::Done => {
                    self.services.release(row, &old);
                    let object = Object::from_value(&with_revision(new, revision));
                    let object = object.map_err(|e| Status::internal(e.to_string()))?;
                    Ok(Attempt::Done(Written { object: Arc::new(object), created: false }))
                }
                crate::delete::Removal::Lost if wanted.is_some() => Err(modified(target)),
                crate::delete::Removal::Lost => Ok(Attempt::Refresh),
            };
        }
        let mut claims = Claims::of(&reservation, &new).map_err(|e| status::from_storage(&e))?;
        claims.consumption = consumption;
        match self.commit(target, &new, revision, claims).await? {
            Commit::Taken => {
                self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
                Ok(Attempt::Refresh)
            }
            Commit::Done(entry) => {
                reservation.keep();
                Ok(Attempt::Done(Written { object: self.view(row, &entry).await?, created: false }))
            }
            Commit::Lost(_) if wanted.is_some() => Err(modified(target)),
            Commit::Lost(latest) => Ok(Attempt::Again(latest)),
        }
    }

    /// Whether an object that is being deleted is held by nothing any more.
    fn is_released(&self, row: &Resource, object: &Value) -> bool {
        let meta = object.get("metadata");
        let grace =
            meta.and_then(|m| m.get("deletionGracePeriodSeconds")).and_then(Value::as_i64).unwrap_or(0);
        !metadata::text(object, "deletionTimestamp").is_empty()
            && grace == 0
            && metadata::finalizers(object).is_empty()
            && !row.strategy.holds(object)
    }

    fn dry(&self, row: &Row, object: &Value, created: bool) -> Result<Written, Status> {
        let mut object = object.clone();
        set_type(&mut object, row);
        let object = Object::from_value(&object).map_err(|e| Status::internal(e.to_string()))?;
        Ok(Written { object: Arc::new(object), created })
    }
}

enum Attempt {
    Done(Written),
    /// Try against this state.
    Again(Option<Arc<Entry>>),
    /// Read the store and try again.
    Refresh,
}

/// 409 in the words that every client looks for.
pub(crate) fn modified(target: &Target<'_>) -> Status {
    Status::conflict(
        &target.row.gvr,
        target.name,
        "the object has been modified; please apply your changes to the latest version and try again",
    )
}

/// Whether nothing was changed but the resourceVersion, and the times at which managers wrote: an apply that differs from the
/// object only until it has its defaults is no change.
fn same(new: &Value, old: &Value) -> bool {
    let (Value::Object(new), Value::Object(old)) = (new, old) else { return false };
    if new.len() != old.len() {
        return false;
    }
    if new.iter().any(|(key, value)| key != "metadata" && old.get(key) != Some(value)) {
        return false;
    }
    let (Some(Value::Object(new)), Some(Value::Object(old))) = (new.get("metadata"), old.get("metadata"))
    else {
        return false;
    };
    let is_version = |k: &str| k == "resourceVersion";
    new.iter().all(|(k, v)| {
        is_version(k)
            || old.get(k).is_some_and(|old| old == v || k == "managedFields" && untimed(old) == untimed(v))
    }) && old.keys().all(|k| is_version(k) || new.contains_key(k))
}

fn untimed(managers: &Value) -> BTreeSet<String> {
    let entries = managers.as_array().into_iter().flatten();
    let untimed = entries.map(|entry| {
        ["manager", "operation", "apiVersion", "subresource", "fieldsV1"]
            .map(|key| entry[key].to_string())
            .concat()
    });
    // They stand in the order of their times.
    untimed.collect()
}

fn with_revision(mut object: Value, revision: u64) -> Value {
    if let Ok(meta) = metadata::of(&mut object) {
        meta.insert("resourceVersion".to_owned(), revision.to_string().into());
    }
    object
}

/// The part that a subresource of the object's own kind writes.
pub(crate) fn part_of(target: &Target<'_>) -> Part {
    match target.kind() {
        None => Part::Main,
        Some(SubresourceKind::Status | SubresourceKind::Part(_)) => Part::Status,
        Some(_) => Part::Field,
    }
}
