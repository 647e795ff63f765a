//! What the user is told: `status` of the `Plugin` object, and Events.

use super::stage::Stage;
use crate::discovery::Discovery;
use crate::object::PLUGINS;
use crate::set::ActivePlugin;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, ApiError, Cache, EventRecorder, Occurrence, PatchType, ResourceRef, WriteOptions,
};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Numbers alone are written no oftener.
const PACE: Duration = Duration::from_secs(2);

/// How often a status is written that others change meanwhile.
const TRIES: usize = 5;

/// Masters that a status names; those that spoke last.
const MASTERS: usize = 16;

/// The message of a plugin of which there is nothing to say.
const ACTIVE: &str = "active";

/// Who writes the status.
pub(super) const MANAGER: &str = "orlop-plugin-manager";

/// `status.state`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// Being staged for the first time.
    #[default]
    Loading,
    /// What the object asks for is asked, and its answers are compared with those of what runs.
    Shadow,
    /// What the object asks for decides about a part.
    Canary,
    /// What the object asks for runs.
    Active,
    /// What the object asks for was refused; what ran before runs on.
    Refused,
    /// What the object asks for failed too often or overdrew a budget, and was replaced by what ran before.
    RolledBack,
    /// It fails and there is nothing to go back to; it is tried now and then.
    Suspended,
    /// Switched off by the object.
    Disabled,
}

impl State {
    /// As in the status.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "Loading",
            Self::Shadow => "Shadow",
            Self::Canary => "Canary",
            Self::Active => "Active",
            Self::Refused => "Refused",
            Self::RolledBack => "RolledBack",
            Self::Suspended => "Suspended",
            Self::Disabled => "Disabled",
        }
    }
}

/// What there is to say about a plugin.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Standing {
    pub(crate) state: State,
    /// CamelCase.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// How far what the object asks for has come.
    pub(crate) stage: Stage,
    /// The stages that it passed, and what each took.
    pub(crate) passed: Vec<(Stage, Duration)>,
    pub(crate) active_digest: String,
    /// Numbers of `PluginRevision`s, 0 where there is none: what runs, what is on its way, and what would
    /// take over.
    pub(crate) active_revision: u64,
    pub(crate) candidate_revision: u64,
    pub(crate) standby_revision: u64,
    pub(crate) kind: &'static str,
    /// Name in profiles and policies.
    pub(crate) plugin: String,
    pub(crate) failures: u64,
    /// `shadow` and `canary`: the last figures of each.
    pub(crate) shadow: Value,
    pub(crate) canary: Value,
    /// Names in the manifest that stand for nothing.
    pub(crate) unknown: String,
    /// Of a built-in admission plugin: why it does not check every request.
    pub(crate) weakened: Option<String>,
    /// That enable it; `None` while the scheduler does not know it.
    pub(crate) profiles: Option<Vec<String>>,
    /// Rights that its newest revision needs.
    pub(crate) needs: Value,
    /// Of the object; 0 where it was not looked at yet.
    pub(crate) generation: i64,
    /// Whether this master tells users of the plugin; others speak of themselves only.
    pub(crate) speaks: bool,
}

impl Standing {
    pub(super) fn active(plugin: &ActivePlugin) -> Self {
        let message = if plugin.builtin { "built in".to_owned() } else { ACTIVE.to_owned() };
        Self { state: State::Active, reason: "Activated", message, stage: Stage::Active, ..Self::default() }
    }

    pub(super) fn refused(
        reason: &'static str,
        error: &str,
        stage: Stage,
        active: Option<&ActivePlugin>,
    ) -> Self {
        let message = match active {
            Some(active) => format!("{error}; {} stays active", active.digest()),
            None => error.to_owned(),
        };
        Self { state: State::Refused, reason, message, stage, ..Self::default() }
    }

    pub(super) fn disabled() -> Self {
        Self {
            state: State::Disabled,
            reason: "Disabled",
            message: "spec.enabled is false".into(),
            ..Self::default()
        }
    }

    pub(super) fn rolled_back(
        failed: &ActivePlugin,
        to: &ActivePlugin,
        reason: &'static str,
        why: &str,
    ) -> Self {
        let message = format!("{why}; rolled back to {}", to.digest());
        Self {
            state: State::RolledBack,
            reason,
            message,
            failures: failed.health.report().failures,
            stage: Stage::Active,
            ..Self::default()
        }
    }

    /// A candidate was given up; what ran runs on.
    pub(super) fn given_up(
        reason: &'static str,
        why: &str,
        stage: Stage,
        candidate: &ActivePlugin,
        active: Option<&ActivePlugin>,
    ) -> Self {
        let on = match active {
            Some(active) => format!("{} stays active", active.digest()),
            None => "nothing runs in its place".to_owned(),
        };
        let message = format!("{} was given up in {}: {why}; {on}", candidate.digest(), stage.as_str());
        let failures = candidate.health.report().failures;
        Self { state: State::RolledBack, reason, message, stage, failures, ..Self::default() }
    }

    /// It runs, and a part of its manifest has no effect.
    pub(super) fn tell_unknown(&mut self, names: &[String]) {
        self.unknown = names.join("; ");
        if !names.is_empty() && self.state == State::Active && self.message == ACTIVE {
            self.message = format!("active, but names in its manifest stand for nothing: {}", self.unknown);
        }
    }

    /// It runs, and does nothing before its resources are served.
    pub(super) fn tell_awaited(&mut self, custom: &[Gvr], discovery: &Discovery) {
        let absent: Vec<String> =
            custom.iter().filter(|gvr| discovery.lacks(gvr)).map(ToString::to_string).collect();
        if !absent.is_empty() && self.state == State::Active && self.message == ACTIVE {
            self.message = format!(
                "active, and waits for {}: no CustomResourceDefinition brings that resource",
                absent.join(", ")
            );
        }
    }

    /// A scheduler plugin is asked only by the profiles that enable it.
    pub(super) fn tell_profiles(&mut self, profiles: Option<&Vec<String>>) {
        self.profiles = profiles.cloned();
        if profiles.is_some_and(Vec::is_empty)
            && matches!(self.state, State::Active | State::Shadow | State::Canary)
        {
            self.message.push_str(", but no profile enables it: see `orlop plugin enable`");
        }
    }

    /// It is loaded, but the configuration keeps some or all calls from it.
    pub(super) fn tell_uncalled(&mut self, why: &str) {
        if matches!(self.state, State::Active | State::Shadow | State::Canary) {
            self.message = format!("{}, but {why}", self.message);
        }
    }

    /// While the breaker is open.
    pub(super) fn suspend(&mut self, last: Option<(&'static str, String)>) {
        let (reason, error) = last.unwrap_or(("Failed", String::new()));
        self.state = State::Suspended;
        self.reason = reason;
        self.message =
            format!("suspended after repeated failures, last: {error}; it is tried again from time to time");
        self.message.push_str(match self.kind {
            "admission" => {
                ". Apply a fixed version, keep such objects from it by spec.objectSelector or \
                spec.namespaceSelector, or let requests pass by spec.failurePolicy: Ignore"
            }
            "scheduler" => ". Apply a fixed version, or let pods pass by spec.failurePolicy: Ignore",
            _ => ". Apply a fixed version, or switch it off by spec.enabled: false",
        });
    }

    /// Failures alone are counted in the status without an event each.
    fn differs_in_more_than_numbers(&self, other: &Self) -> bool {
        // A revision gets its number when it is recorded, which is no news.
        let (now, before) = (self.active_revision, other.active_revision);
        let is_another = now != before && now > 0 && before > 0;
        is_another
            || (self.state, self.reason, &self.active_digest)
                != (other.state, other.reason, &other.active_digest)
    }

    /// Nothing but figures changed, which need not be written at once.
    fn differs_in_figures_only(&self, other: &Self) -> bool {
        let bare = |s: &Self| Self {
            shadow: Value::Null,
            canary: Value::Null,
            message: match s.state {
                State::Shadow | State::Canary => String::new(),
                _ => s.message.clone(),
            },
            ..s.clone()
        };
        bare(self) == bare(other)
    }

    fn ready(&self) -> &'static str {
        if self.state == State::Active { "True" } else { "False" }
    }
}

/// Numbers of the revisions that an object's status names as active and on standby; 0 for none.
pub(super) fn revisions(object: &Object) -> (u64, u64) {
    (number(object, "activeRevision"), number(object, "standbyRevision"))
}

/// A number of the object's status; 0 where it is absent.
pub(super) fn number(object: &Object, field: &str) -> u64 {
    let value = object.to_value();
    value.pointer("/status").and_then(|s| s.get(field)).and_then(Value::as_u64).unwrap_or(0)
}

/// A text of the object's status; empty where it is absent.
pub(super) fn said(object: &Object, field: &str) -> String {
    let value = object.to_value();
    let text = value.pointer("/status").and_then(|s| s.get(field)).and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

/// What the object's status says that profiles call the plugin.
pub(super) fn called(object: &Object) -> String {
    said(object, "plugin")
}

/// The message of an object whose present generation was rolled back earlier.
pub(super) fn rolled_back(object: &Object) -> Option<String> {
    let value = object.to_value();
    let status = value.get("status")?;
    let same = status.get("observedGeneration").and_then(Value::as_i64) == Some(object.meta().generation);
    let state = status.get("state").and_then(Value::as_str);
    (same && state == Some(State::RolledBack.as_str()))
        .then(|| status.get("message").and_then(Value::as_str).unwrap_or_default().to_owned())
}

/// Writes standings, each change once.
pub(super) struct Reporter {
    client: Arc<dyn ApiClient>,
    /// Of this process, in `status.masters`.
    identity: String,
    events: EventRecorder,
    told: HashMap<String, Told>,
}

/// What was told of a plugin.
struct Told {
    /// Of its object: another one of the same name was told nothing.
    uid: Box<str>,
    standing: Standing,
    at: Instant,
}

impl Reporter {
    pub(super) fn new(client: Arc<dyn ApiClient>, identity: String, events: EventRecorder) -> Self {
        Self { client, identity, events, told: HashMap::new() }
    }

    /// Returns whether everything that could be told was told.
    pub(super) async fn publish(&mut self, cache: &Cache, standings: &[(String, Standing)]) -> bool {
        let mut complete = true;
        let is_there = |name: &str| standings.iter().any(|(n, _)| n == name);
        self.told.retain(|name, _| is_there(name));
        for (name, standing) in standings {
            // Without an object there is nothing to write to; its creation will wake us.
            let Some(object) = cache.get("", name) else { continue };
            let told = self.told.get(name).filter(|told| *told.uid == *object.uid());
            if told.is_some_and(|t| t.standing == *standing) || standing.generation == 0 {
                continue;
            }
            if told.is_some_and(|t| t.at.elapsed() < PACE && standing.differs_in_figures_only(&t.standing)) {
                continue;
            }
            let news = match told {
                Some(told) => standing.differs_in_more_than_numbers(&told.standing),
                None => !says(&object, standing),
            };
            if let Err(error) = self.write(&object, standing).await {
                if !error.is_not_found() {
                    tracing::warn!(plugin = %name, %error, "the status of a plugin could not be written");
                    complete = false;
                }
                continue;
            }
            if news && standing.speaks {
                self.announce(&object, standing);
            }
            let (uid, standing) = (object.uid().into(), standing.clone());
            self.told.insert(name.clone(), Told { uid, standing, at: Instant::now() });
        }
        complete
    }

    /// Writes upon what the object says now: what other masters say of themselves stays.
    async fn write(&self, object: &Arc<Object>, standing: &Standing) -> Result<(), ApiError> {
        let mut upon = object.clone();
        for _ in 1..TRIES {
            match self.write_upon(&upon, standing).await {
                Err(error) if error.is(Reason::Conflict) => {
                    upon = self.client.get(ResourceRef::new(&PLUGINS, "", object.name())).await?;
                    if upon.uid() != object.uid() {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
        self.write_upon(&upon, standing).await
    }

    async fn write_upon(&self, object: &Object, standing: &Standing) -> Result<(), ApiError> {
        let number = |n: u64| if n == 0 { Value::Null } else { json!(n) };
        let mine = json!({
            "name": self.identity,
            "stage": standing.stage.as_str(),
            "activeRevision": number(standing.active_revision),
            "message": standing.message,
        });
        if !standing.speaks {
            let said = object.to_value().pointer("/status/masters").and_then(Value::as_array).cloned();
            if said.is_some_and(|said| said.iter().any(|one| is_same(one, &mine))) {
                return Ok(());
            }
            return self.patch(object, json!({ "masters": masters(object, mine) })).await;
        }
        let status = json!({
            "observedGeneration": standing.generation,
            "state": standing.state.as_str(),
            "stage": standing.stage.as_str(),
            "message": standing.message,
            "activeDigest": standing.active_digest,
            "activeRevision": number(standing.active_revision),
            "candidateRevision": number(standing.candidate_revision),
            "standbyRevision": number(standing.standby_revision),
            "kind": standing.kind,
            "plugin": standing.plugin,
            "failures": standing.failures,
            "profiles": standing.profiles,
            "needs": standing.needs,
            "shadow": standing.shadow,
            "canary": standing.canary,
            "masters": masters(object, mine),
            "conditions": conditions(object, standing),
        });
        self.patch(object, status).await
    }

    /// Patches the status as long as nobody else did since.
    async fn patch(&self, object: &Object, status: Value) -> Result<(), ApiError> {
        let version = object.meta().resource_version.to_string();
        let patch = json!({ "metadata": { "resourceVersion": version }, "status": status });
        let at = ResourceRef::new(&PLUGINS, "", object.name()).subresource("status");
        let options = WriteOptions { field_manager: MANAGER.to_owned(), ..WriteOptions::default() };
        self.client.patch(at, PatchType::Merge, patch.to_string().into(), &options).await.map(drop)
    }

    fn announce(&self, object: &Object, standing: &Standing) {
        let good = matches!(standing.state, State::Active | State::Shadow | State::Canary);
        let reason = match standing.state {
            State::Shadow => "PluginShadow",
            State::Canary => "PluginCanary",
            State::Active => "PluginActivated",
            State::Refused => "PluginRefused",
            State::RolledBack => "PluginRolledBack",
            State::Suspended => "PluginSuspended",
            State::Disabled => "PluginDisabled",
            State::Loading => return,
        };
        let mut message = standing.message.clone();
        if standing.state == State::Active && standing.active_revision > 0 {
            message = format!("{message}, revision {}", standing.active_revision);
        }
        if good && !standing.passed.is_empty() {
            let stages = standing.passed.iter();
            let took = stages.map(|(s, d)| format!("{} {:.1} ms", s.as_str(), d.as_secs_f64() * 1e3));
            message = format!("{message} ({})", took.collect::<Vec<_>>().join(", "));
        }
        self.events.record(Occurrence {
            about: Reference {
                api_version: PLUGINS.api_version(),
                kind: "Plugin".to_owned(),
                name: object.name().to_owned(),
                uid: object.uid().to_owned(),
                resource_version: object.meta().resource_version.to_string(),
                ..Reference::default()
            },
            kind: if good { "Normal" } else { "Warning" }.to_owned(),
            reason: reason.to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }
}

/// Whether a master says this of itself already. Fields that are null are absent in the object.
fn is_same(said: &Value, mine: &Value) -> bool {
    let fields = mine.as_object().into_iter().flatten();
    fields.into_iter().all(|(name, value)| said.get(name).unwrap_or(&Value::Null) == value)
}

/// What each master says of itself; the one that speaks now comes last.
fn masters(object: &Object, mine: Value) -> Vec<Value> {
    let value = object.to_value();
    let said = value.pointer("/status/masters").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut all: Vec<Value> = said.into_iter().filter(|m| m.get("name") != mine.get("name")).collect();
    all.push(mine);
    all.drain(..all.len().saturating_sub(MASTERS));
    all
}

/// `Ready`, and one condition for each stage: passed, where it stands, or not reached.
fn conditions(object: &Object, standing: &Standing) -> Vec<Value> {
    const STAGES: [(Stage, &str); 8] = [
        (Stage::Fetch, "Fetched"),
        (Stage::Verify, "Verified"),
        (Stage::Compile, "Compiled"),
        (Stage::Link, "Linked"),
        (Stage::SelfTest, "SelfTested"),
        (Stage::Warm, "Warmed"),
        (Stage::Shadow, "Shadowed"),
        (Stage::Canary, "CanaryPassed"),
    ];
    let reason = if standing.reason.is_empty() { standing.state.as_str() } else { standing.reason };
    let mut all = vec![("Ready", standing.ready(), reason, standing.message.clone())];
    if !standing.unknown.is_empty() {
        all.push(("NamesKnown", "False", "UnknownNames", standing.unknown.clone()));
    }
    if let Some(why) = &standing.weakened {
        all.push(("Enforcing", "False", "Weakened", why.clone()));
    }
    for (stage, name) in STAGES {
        let took = standing.passed.iter().find(|(s, _)| *s == stage).map(|(_, took)| *took);
        if standing.stage == stage {
            let failed = matches!(standing.state, State::Refused | State::RolledBack);
            let status = if failed { "False" } else { "Unknown" };
            all.push((name, status, reason, standing.message.clone()));
        } else if let Some(took) = took {
            all.push((name, "True", "Passed", format!("took {:.1} ms", took.as_secs_f64() * 1e3)));
        }
    }
    let value = object.to_value();
    let old = value.pointer("/status/conditions").and_then(Value::as_array).cloned().unwrap_or_default();
    let now = now();
    let conditions = all.into_iter().map(|(name, status, reason, message)| {
        let same = old.iter().find(|c| c["type"] == name && c["status"] == status);
        let since = same.and_then(|c| c["lastTransitionTime"].as_str());
        json!({
            "type": name,
            "status": status,
            "reason": reason,
            "message": message,
            "lastTransitionTime": since.unwrap_or(&now),
            "observedGeneration": standing.generation,
        })
    });
    conditions.collect()
}

/// Whether the object's status says the same already, such as after a restart.
fn says(object: &Object, standing: &Standing) -> bool {
    let value = object.to_value();
    let text = |name: &str| value.pointer("/status").and_then(|s| s.get(name)).and_then(Value::as_str);
    let (revision, _) = revisions(object);
    let is_same = [revision, standing.active_revision].contains(&0) || revision == standing.active_revision;
    is_same
        && text("state") == Some(standing.state.as_str())
        && text("activeDigest") == Some(standing.active_digest.as_str())
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
