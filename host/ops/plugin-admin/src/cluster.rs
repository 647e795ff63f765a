//! Plugin objects of a running cluster: writing, waiting, history, rollback.

use crate::attached::{self, Liveness};
use crate::draft::Draft;
use crate::error::is_forbidden;
use crate::lookup::{self, get, is_built_in};
use crate::rbac::{self, Revisions};
use crate::session::{FIELD_MANAGER, REVISION_MANAGER};
use crate::spec::{ApplySettings, ResolvedSource, revise};
use crate::waiting::until;
use crate::{Session, Verdict, last_applied, replacement, stranded};
use anyhow::{Context, Result, anyhow, bail, ensure};
use orlop_apimachinery::{Object, Reason};
use orlop_client::{Api, ApiError, ListOptions, Patch};
use orlop_plugin::{Inspection, Retired};
use orlop_plugin_api::annotations::ROLLBACK;
use orlop_plugin_api::{
    Condition, ConditionReason, ConditionType, Plugin, PluginRevision, PluginState, Previous,
};
use orlop_plugin_set::object::{Source, controls, unpack, unpack_text};
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// How often an object is created or replaced while other writers come first.
pub(crate) const MAX_ATTEMPTS: usize = 20;
/// How long to wait for the cluster to accept or reject a change.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a plugin may load before its progress is shown.
const QUIET: Duration = Duration::from_secs(2);
/// The longest time until the cluster rechecks a plugin that lacked a permission.
pub(crate) const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits as [`settle`] does, and reports the result.
pub(crate) async fn wait(
    session: &Session,
    name: &str,
    generation: i64,
    timeout: Duration,
    is_expected: impl Fn(&Plugin) -> bool,
) -> Result<Verdict> {
    let progress = session.progress();
    let plugin = settle(session, name, generation, timeout, &is_expected).await?;
    let message = progress.printable(&plugin.status.message);
    if let Some(replaces) = replacement::describe(&plugin) {
        let replaces = progress.printable(replaces);
        progress.warning(&format!(
            "plugin.orlop.dev/{name} {replaces}; `orlop plugin delete {name}` undoes that"
        ));
    }

    match &plugin.status.state {
        Some(PluginState::Active) => {
            progress.result(&format!("plugin.orlop.dev/{name} is active ({})", plugin.status.active_digest));
            warn_of_unserved(session, &plugin);
        }
        Some(PluginState::Waiting) => {
            progress.result(&format!("plugin.orlop.dev/{name} is installed, but waiting: {message}"))
        }
        // The controller runs, and recovers once its permissions or its objects are fixed.
        Some(PluginState::Degraded)
            if disagreement(&plugin).is_none() && is_expected(&plugin) && is_enforced(&plugin) =>
        {
            progress.result(&format!("plugin.orlop.dev/{name} is active, but degraded: {message}"));
        }
        Some(PluginState::Degraded) => {
            progress.error(&format!("plugin.orlop.dev/{name} is degraded: {message}"));
            return Ok(Verdict::Failure);
        }
        Some(state) if is_in_rollout(&plugin) => {
            progress.result(&format!(
                "plugin.orlop.dev/{name} is in stage {state}; check it with `orlop plugin status {name}`, and \
                 activate it with `orlop plugin promote {name}`"
            ));
            warn_of_unserved(session, &plugin);
            if let Some(disagreement) = disagreement(&plugin) {
                progress.warning(&progress.printable(&disagreement.message));
            }
        }
        _ => {
            let state = state_name(&plugin);
            progress.error(&format!("plugin.orlop.dev/{name} is not active: {state}: {message}"));
            return Ok(Verdict::Failure);
        }
    }

    if let Some(failures) = plugin.status.find(&ConditionType::InputsHandled) {
        progress.warning(&progress.printable(&failures.message));
    }
    stranded::warn(session, name).await?;
    Ok(Verdict::Success)
}

/// Waits until a generation is active, in a shadow or canary rollout, or rejected. A `timeout` of 0 is no limit.
pub(crate) async fn settle(
    session: &Session,
    name: &str,
    generation: i64,
    timeout: Duration,
    is_expected: impl Fn(&Plugin) -> bool,
) -> Result<Plugin> {
    let progress = session.progress();
    let (begin, mut shown, mut waiting_since) = (Instant::now(), String::new(), None);
    let mut liveness = Liveness::new(session);
    loop {
        liveness.check().await?;
        let plugin = get(session, name).await?;
        let is_loading = plugin.status.is(&PluginState::Loading);
        let message = progress.printable(&plugin.status.message);
        let is_late = !timeout.is_zero() && begin.elapsed() > timeout;
        if is_loading && message != shown && begin.elapsed() > QUIET {
            progress.loading(&format!("plugin.orlop.dev/{name}: {message}"));
            shown.clone_from(&message);
        }

        if plugin.status.observed_generation >= generation {
            match plugin.status.state {
                Some(PluginState::Active) if is_expected(&plugin) => return Ok(plugin),
                // A CustomResourceDefinition that was just created is served within moments.
                Some(PluginState::Waiting)
                    if is_expected(&plugin)
                        && (is_late
                            || waiting_since.get_or_insert_with(Instant::now).elapsed()
                                > RECHECK_TIMEOUT) =>
                {
                    return Ok(plugin);
                }
                Some(
                    PluginState::Refused
                    | PluginState::RolledBack
                    | PluginState::Suspended
                    | PluginState::Disabled
                    | PluginState::Degraded,
                ) => return Ok(plugin),
                // The other masters are about to load the candidate too.
                _ if !is_late
                    && disagreement(&plugin).is_some_and(|it| it.reason == ConditionReason::Loading) => {}
                // A rollout can take arbitrarily long, so the command does not wait for it.
                _ if is_in_rollout(&plugin) => return Ok(plugin),
                _ => {}
            }
        }

        if is_late {
            let progress = if is_loading {
                format!("is still {message}")
            } else {
                "has not reported a result".to_owned()
            };
            bail!(
                "timed out after {timeout:?}: plugin.orlop.dev/{name} was written, and the cluster {progress}; follow it \
                 with `orlop plugin status {name}`, or pass a longer --timeout"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the name of a plugin's state, which is empty until it has a status.
pub fn state_name(plugin: &Plugin) -> &str {
    plugin.status.state.as_ref().map_or("", PluginState::as_str)
}

/// Returns the condition that names the masters on which the plugin differs.
pub(crate) fn disagreement(plugin: &Plugin) -> Option<&Condition> {
    plugin.status.find(&ConditionType::MastersAgree)
}

/// Whether the API server calls the plugin, if that is another process.
fn is_enforced(plugin: &Plugin) -> bool {
    !plugin.status.conditions.iter().any(|condition| condition.reason == ConditionReason::NotEnforced)
}

/// Whether a condition reports a resource that is not served, or a CRD that is not installed.
pub(crate) const fn is_about_resources(condition: &Condition) -> bool {
    matches!(condition.type_, ConditionType::ResourcesServed | ConditionType::CrdsInstalled)
}

fn warn_of_unserved(session: &Session, plugin: &Plugin) {
    let progress = session.progress();
    for condition in &plugin.status.conditions {
        if is_about_resources(condition) || condition.reason == ConditionReason::NotGranted {
            progress.warning(&progress.printable(&condition.message));
        }
    }
}

pub(crate) async fn patch(session: &Session, name: &str, spec: Value) -> Result<i64> {
    merge(session, name, FIELD_MANAGER, json!({ "spec": spec })).await
}

async fn merge(session: &Session, name: &str, manager: &str, patch: Value) -> Result<i64> {
    let patched = session.plugins().with_field_manager(manager).patch(name, Patch::merge(patch)).await;
    Ok(patched.with_context(|| cannot_write(name))?.meta().generation)
}

/// Sends the merge patch that `change` returns for a Plugin, unless that has changed since it was read.
pub(crate) async fn modify(
    session: &Session,
    name: &str,
    manager: &str,
    change: impl Fn(&Object) -> Result<Value>,
) -> Result<Arc<Object>> {
    let plugins = session.plugins().with_field_manager(manager).undecoded();
    let written = plugins.try_modify(name, |object| change(&object).map(Some)).await;

    written.map_err(|error| match error.downcast_ref::<ApiError>() {
        Some(failure) if failure.is_not_found() => anyhow::Error::msg(lookup::does_not_exist(name)),
        Some(failure) if failure.is_conflict() => too_many_conflicts(name),
        Some(_) => error.context(cannot_write(name)),
        None => error,
    })
}

fn cannot_write(name: &str) -> String {
    format!("cannot write plugin.orlop.dev/{name}")
}

fn too_many_conflicts(name: &str) -> anyhow::Error {
    anyhow!("{}: too many conflicting updates", cannot_write(name))
}

/// The result of a write.
pub(crate) struct Written {
    /// The generation to wait for.
    pub(crate) generation: i64,

    /// Whether the write changed the spec.
    pub(crate) is_change: bool,
    /// Whether an existing configuration was kept.
    pub(crate) kept_config: bool,
}

/// Creates or updates the Plugin object.
pub(crate) async fn write(
    session: &Session,
    name: &str,
    found: &Inspection,
    located: &ResolvedSource,
    settings: &ApplySettings,
) -> Result<Written> {
    // The status names the resources of finalizers, not their kinds.
    let manifest = crate::kinds::resolve(&session.client, &found.manifest).await?;
    let found = &Inspection { manifest, ..found.clone() };

    let mut stated = Draft::new(name);
    revise(&mut stated, found, located, settings);
    let revised = |before: &Draft| {
        let mut draft = before.clone();
        revise(&mut draft, found, located, settings);
        if settings.records_last_applied {
            last_applied::record(&mut draft, before, &stated, session.progress());
        }

        // If git later syncs the same program with the name of its interpreter, it keeps its revision.
        if let Some((name, build)) = located.interpreter_name.as_ref().zip(located.interpreter.as_ref()) {
            draft.annotate(&orlop_plugin_set::interpreter::name::annotation(name), &build.digest);
        }
        draft
    };

    for _ in 0..MAX_ATTEMPTS {
        let existing = Api::<Draft>::all(&session.client).get_opt(name).await?;
        let written = match &existing {
            Some(existing) => session.plugins().patch(name, replacement_of(&revised(existing))).await,
            None => session.plugins().create(&revised(&Draft::new(name)).to_manifest()).await,
        };
        let generation = match written {
            // Another writer, such as the status update, came first.
            Err(error) if error.is_conflict() || error.is(Reason::AlreadyExists) => continue,
            written => written.with_context(|| cannot_write(name))?.meta().generation,
        };

        let old_config = existing.as_ref().and_then(|existing| existing.spec.config.as_ref());
        return Ok(Written {
            generation,
            is_change: existing.as_ref().is_none_or(|existing| existing.generation() != generation),
            kept_config: settings.config.is_none() && old_config.is_some_and(|config| *config != json!({})),
        });
    }
    Err(too_many_conflicts(name))
}

/// Replaces the annotations and the spec, unless the object has changed since it was read. A merge patch would leave
/// old keys behind. Needs only the verb `patch`.
fn replacement_of(draft: &Draft) -> Patch {
    let annotations = draft.metadata.annotations.as_ref();
    let annotations =
        annotations.map(|all| json!({ "op": "add", "path": "/metadata/annotations", "value": all }));
    let spec = json!({ "op": "add", "path": "/spec", "value": draft.spec.to_value() });

    Patch::json(annotations.into_iter().chain([spec]).collect()).if_unchanged(draft.resource_version())
}

/// Returns the name of the object that already runs `plugin`, so that applying replaces it, or else derives a name.
pub(crate) async fn object_name(session: &Session, plugin: &str) -> Result<String> {
    let all = match lookup::all(session).await {
        Err(error) if is_forbidden(&error) => return Ok(kebab(plugin)),
        all => all?,
    };

    let same = all.iter().find(|other| other.status.plugin == plugin);
    Ok(same.map_or_else(|| kebab(plugin), |same| same.name().to_owned()))
}

/// Converts `NodeName` to `node-name`.
pub(crate) fn kebab(name: &str) -> String {
    let mut out = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !out.is_empty() && !out.ends_with('-') {
            out.push('-');
        }
        out.push(if c == '_' { '-' } else { c.to_ascii_lowercase() });
    }
    out
}

/// Lists the revisions of a plugin with their objects, sorted by number.
pub async fn revisions(session: &Session, name: &str) -> Result<Vec<(PluginRevision, Arc<Object>)>> {
    let of_plugin = ListOptions::fields(format!("spec.plugin={name}"));
    let objects = Api::<PluginRevision>::all(&session.client).undecoded().list_matching(&of_plugin).await;

    let mut found = Vec::new();
    for object in objects.context("cannot list the plugin's revisions")? {
        found.extend(session.readable(PluginRevision::decode(&object)).map(|revision| (revision, object)));
    }
    found.sort_by_key(|(revision, _)| revision.spec.revision);
    Ok(found)
}

pub(crate) const fn is_in_rollout(plugin: &Plugin) -> bool {
    matches!(plugin.status.state, Some(PluginState::Shadow | PluginState::Canary))
}

/// Whether the spec names a revision that was refused or has failed. The active revision is then not what went wrong.
fn is_abandoned(plugin: &Plugin) -> bool {
    matches!(plugin.status.state, Some(PluginState::RolledBack | PluginState::Refused))
        && plugin.spec.pinned().is_none()
}

/// Whether the leader has yet to load the spec. The state does not tell: it is also Loading while a follower catches up.
pub(crate) fn is_update_pending(plugin: &Plugin) -> bool {
    plugin.status.observed_generation < plugin.generation()
}

/// Ends a rollback, and waits for the revision in the object's spec.
pub async fn undo_rollback(session: &Session, name: &str, timeout: Duration) -> Result<Verdict> {
    // This has the better message for a plugin that does not exist.
    get(session, name).await?;

    let metadata = json!({ "annotations": { ROLLBACK: null } });
    let spec = json!({ "revision": null, "enabled": null });
    let generation =
        merge(session, name, REVISION_MANAGER, json!({ "metadata": metadata, "spec": spec })).await?;
    restore_roles(session, name, generation, timeout).await?;
    wait(session, name, generation, timeout, |_| true).await
}

/// Pins the revision `to`, or else the last one that worked. A custom plugin without such a revision is disabled.
pub async fn rollback(session: &Session, name: &str, to: Option<i64>, timeout: Duration) -> Result<Verdict> {
    let plugin = get(session, name).await?;
    let active = plugin.status.active_revision.unwrap_or(0).cast_signed();
    let revisions = revisions(session, name).await?;
    let known: Vec<i64> = revisions.iter().map(|(revision, _)| revision.spec.revision).collect();
    let listed = || known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");

    let keeps_active = is_in_rollout(&plugin) || is_abandoned(&plugin) || is_update_pending(&plugin);
    let to = match to {
        Some(to) if known.contains(&to) => to,
        Some(to) => {
            bail!("plugin.orlop.dev/{name} has no revision {to}; its revisions are {}", listed())
        }
        None if active > 0 && keeps_active => active,
        None => match plugin.active_history().previous() {
            Previous::Revision(to) if known.contains(&to.cast_signed()) => to.cast_signed(),
            Previous::Revision(_) | Previous::Unknown => bail!(
                "plugin.orlop.dev/{name} has no record of the revision that was active before {active}; its \
                     revisions are {}; choose one with --to, or disable the plugin with `spec: {{enabled: false}}`",
                listed()
            ),
            Previous::Nothing if !is_built_in(&plugin) => {
                return disable_plugin(session, &plugin, timeout).await;
            }
            Previous::Nothing => bail!(
                "plugin.orlop.dev/{name} is built in and has no usable revision before {active}; its \
                     revisions are {}; choose one with --to, or disable the plugin with `spec: {{enabled: \
                     false}}`",
                listed()
            ),
        },
    };

    if let Some((revision, _)) = revisions.iter().find(|(revision, _)| revision.spec.revision == to)
        && let Some(retired) = retired_form(session, revision).await
    {
        bail!(
            "revision {to} of plugin.orlop.dev/{name} was built for {}, which this release no longer runs, so nothing \
             was changed; `orlop plugin history {name}` lists the other revisions",
            retired.world()
        );
    }

    let rollback = controls::rollback(to.unsigned_abs(), plugin.generation());
    let pin = json!({ "metadata": { "annotations": { ROLLBACK: rollback } }, "spec": { "revision": to } });
    let generation = merge(session, name, REVISION_MANAGER, pin).await?;
    if to != active && plugin.status.standby_revision != Some(to.unsigned_abs()) {
        restore_roles(session, name, generation, timeout).await?;
    }

    let is_active = |plugin: &Plugin| plugin.status.active_revision == Some(to.unsigned_abs());
    let verdict = wait(session, name, generation, timeout, is_active).await?;
    if matches!(verdict, Verdict::Success) {
        session.progress().result(&format!(
            "revision {to} is active; undo the rollback with `orlop plugin rollback {name} --undo`",
        ));
    }
    Ok(verdict)
}

/// Returns the form of a revision's module if the cluster would refuse it. The pin would otherwise stay in the spec.
/// Only the masters can judge a module that the API does not hold.
async fn retired_form(session: &Session, revision: &PluginRevision) -> Option<Retired> {
    let module = match revision.spec.source.chunks.clone() {
        None => unpack_text(&revision.spec.module).ok()?,
        chunks => {
            unpack(Source { chunks, ..Source::default() }.assemble(&session.client).await.ok()?).ok()?
        }
    };
    orlop_plugin::retired(&module).ok()?
}

/// `orlop plugin grant` removes the RBAC rules of revisions that are not in use.
async fn restore_roles(session: &Session, name: &str, generation: i64, timeout: Duration) -> Result<()> {
    if rbac::write_or_note(session, name, Revisions::Requested).await {
        rbac::wait_until_noticed(session, name, generation, timeout).await?;
    }
    Ok(())
}

/// Rolls back a plugin that has no earlier revision by disabling it.
async fn disable_plugin(session: &Session, plugin: &Plugin, timeout: Duration) -> Result<Verdict> {
    let name = plugin.name();

    // A plugin that its owner has disabled must not be enabled by the next change.
    if plugin.spec.is_enabled() {
        let rollback = controls::rollback(0, plugin.generation());
        disable(session, name, Some(rollback), timeout).await?;
    }
    session.progress().result(&format!(
        "plugin.orlop.dev/{name} is disabled, because it has no earlier revision that works; enable it again with \
         `orlop plugin rollback {name} --undo`"
    ));
    stranded::warn(session, name).await?;
    Ok(Verdict::Success)
}

/// Disables a plugin, and waits until the cluster confirms that. With a value for [`ROLLBACK`], a correction enables it.
pub(crate) async fn disable(
    session: &Session,
    name: &str,
    rollback: Option<String>,
    timeout: Duration,
) -> Result<()> {
    let patch =
        json!({ "metadata": { "annotations": { ROLLBACK: rollback } }, "spec": { "enabled": false } });
    let generation = merge(session, name, REVISION_MANAGER, patch).await?;
    // The next replica to start will not load it.
    if attached::outage(session).await.is_some() {
        return Ok(());
    }

    let is_disabled = |plugin: &Plugin| {
        plugin.status.observed_generation >= generation && plugin.status.is(&PluginState::Disabled)
    };
    let limit = if timeout.is_zero() { Duration::MAX } else { timeout };
    ensure!(
        until(session.plugins(), name, limit, is_disabled).await?.is_some(),
        "plugin.orlop.dev/{name} was set to disabled, but the cluster did not confirm that within {timeout:?}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_names_are_derived_from_upstream_plugin_names() {
        assert_eq!(kebab("NodeName"), "node-name");
        assert_eq!(kebab("replicaset"), "replicaset");
        assert_eq!(kebab("Cost_aware"), "cost-aware");
    }

    #[test]
    fn a_rollback_after_a_failed_update_keeps_the_active_revision() {
        for (state, pinned, expected) in
            [("Refused", 0, true), ("RolledBack", 0, true), ("RolledBack", 2, false), ("Active", 0, false)]
        {
            let plugin = json!({"metadata": {}, "spec": {"revision": pinned}, "status": {"state": state}});
            assert_eq!(is_abandoned(&Plugin::from_manifest(&plugin).unwrap()), expected, "{state} {pinned}");
        }
    }

    #[test]
    fn an_update_is_pending_until_the_leader_has_loaded_it() {
        for (observed, expected) in [(1, true), (2, false)] {
            let status = json!({"state": "Loading", "observedGeneration": observed});
            let plugin = json!({"metadata": {"generation": 2}, "status": status});
            assert_eq!(is_update_pending(&Plugin::from_manifest(&plugin).unwrap()), expected);
        }
    }
}
