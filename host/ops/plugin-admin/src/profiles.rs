//! Enables and disables a plugin in a SchedulerProfile, and waits for the scheduler to accept that.

use crate::cluster::{MAX_ATTEMPTS, TIMEOUT};
use crate::session::FIELD_MANAGER;
use crate::waiting::until;
use crate::{Session, Verdict, attached, lookup};
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::Reason;
use orlop_attach::installation::SCHEDULER_NAME;
use orlop_client::{Api, DeleteOptions, HttpsClient};
use orlop_plugin_api::{ConditionType, Plugin, RemarkReason, SchedulerProfile};
use orlop_scheduler::config::DEFAULT_PLUGINS;
use orlop_scheduler::profile_spec;
use orlop_types::ConditionStatus;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::time::Duration;

pub const DEFAULT_PROFILE: &str = "default-scheduler";
/// How long the status of a plugin may lag behind that of a profile.
const LAG: Duration = Duration::from_secs(10);

/// Enables a plugin in a profile, or in the cluster's default profile. A setting that is `None` keeps its value.
pub async fn enable(
    session: &Session,
    name: &str,
    profile: Option<&str>,
    weight: Option<i64>,
    config: Option<&Value>,
) -> Result<Verdict> {
    let edit = |spec: &mut Value, name: &str| {
        profile_spec::enable(spec, name, weight);
        if let Some(config) = config {
            profile_spec::configure(spec, name, config);
        }
    };
    change(session, name, profile, true, &edit).await
}

/// Disables a plugin in a profile, or in the cluster's default profile.
pub async fn disable(session: &Session, name: &str, profile: Option<&str>) -> Result<Verdict> {
    change(session, name, profile, false, &profile_spec::disable).await
}

/// Removes every mention of a plugin from the SchedulerProfiles, and returns the names of those that had one.
pub(crate) async fn remove_everywhere(client: &HttpsClient, plugin: &str) -> Result<Vec<String>> {
    // A default plugin of this name would be enabled by removing the entry that disables it.
    if DEFAULT_PLUGINS.iter().any(|(default, _)| *default == plugin) {
        return Ok(Vec::new());
    }

    let remove = |spec: &mut Value| profile_spec::disable(spec, plugin);
    let profiles = Api::<SchedulerProfile>::all(client);
    let mut changed = Vec::new();
    for profile in profiles.list().await.context("cannot list the scheduler profiles")? {
        let mut spec = profile.spec.clone();
        remove(&mut spec);
        if spec != profile.spec {
            write(profiles, profile.name(), &remove).await?;
            changed.push(profile.name().to_owned());
        }
    }
    Ok(changed)
}

async fn change(
    session: &Session,
    name: &str,
    profile: Option<&str>,
    enables: bool,
    edit: &(dyn Fn(&mut Value, &str) + Sync),
) -> Result<Verdict> {
    let all = lookup::all(session).await?;
    let plugin = lookup::find(&all, name).with_context(|| lookup::does_not_exist(name))?;
    let object = plugin.name();
    let plugin_name = &plugin.status.plugin;
    match plugin.status.kind.as_str() {
        "scheduler" => {}
        "" if !enables => {}
        "" => bail!("plugin.orlop.dev/{object} is not running; see `orlop plugin status {object}`"),
        kind => bail!(
            "profiles are for scheduler plugins; this {kind} plugin is in effect unless its spec.enabled is false"
        ),
    }

    let is_attached = attached::is_attached(&session.client).await?;
    let profile = match profile {
        None if is_attached => SCHEDULER_NAME,
        None => DEFAULT_PROFILE,
        Some(name) => name,
    };
    ensure!(
        !is_attached || profile != DEFAULT_PROFILE,
        "the profile {DEFAULT_PROFILE} belongs to kube-scheduler; Orlop's is {SCHEDULER_NAME}"
    );

    // The profile may call the plugin by the name of its object.
    let is_taken = all.iter().any(|other| other.status.plugin == object);
    let alias = (!is_taken && !plugin_name.is_empty()).then(|| (object.to_owned(), plugin_name.clone()));
    let aliases = alias.into_iter().collect();
    let edit = |spec: &mut Value, name: &str| {
        profile_spec::rename(spec, &aliases);
        edit(spec, name);
    };

    let verdict = edit_and_wait(session, plugin, profile, enables, &edit).await?;
    if matches!(verdict, Verdict::Success) {
        session.progress().result(&format!(
            "{plugin_name} is {} in {profile}",
            if enables { "enabled" } else { "disabled" }
        ));
    }
    Ok(verdict)
}

/// Edits a plugin's entry in a profile, and waits for the scheduler. A rejected edit is reported and undone.
pub(crate) async fn edit_and_wait(
    session: &Session,
    plugin: &Plugin,
    profile: &str,
    enables: bool,
    edit: &(dyn Fn(&mut Value, &str) + Sync),
) -> Result<Verdict> {
    let progress = session.progress();
    let plugin_name = &plugin.status.plugin;
    let profiles = Api::<SchedulerProfile>::all(&session.client);
    let (before, generation) = write(profiles, profile, &|spec| edit(spec, plugin_name)).await?;
    let observed =
        until(profiles, profile, TIMEOUT, |it| it.status.observed_generation >= generation).await?;
    let observed = observed.context("the profile was written, but no scheduler has processed it")?;

    let verdict = observed.status.conditions.first();
    if verdict.is_none_or(|verdict| verdict.status != ConditionStatus::True) {
        let message = verdict.map_or("", |verdict| &verdict.message);
        if let Some(before) = before {
            write(profiles, profile, &|spec| spec.clone_from(&before)).await?;
        } else {
            let deleted = profiles.delete_with(profile, &DeleteOptions::if_uid(observed.uid())).await;
            deleted.with_context(|| {
                format!("cannot delete the profile {profile}, which was rejected: {message}")
            })?;
        }
        progress.error(&format!("the profile {profile} was rejected: {}", progress.printable(message)));
        return Ok(Verdict::Failure);
    }

    let is_as_asked =
        |plugin: &Plugin| plugin.status.profiles.iter().flatten().any(|name| name == profile) == enables;
    let own = || observed.status.plugins.iter().filter(|remark| remark.name == *plugin_name);
    let is_overruled = own().any(|remark| remark.reason == RemarkReason::Overridden);
    if is_overruled || until(session.plugins(), plugin.name(), LAG, is_as_asked).await?.is_none() {
        progress.error(&format!(
            "the server's scheduler.yaml takes precedence for {plugin_name} in {profile}; change it there"
        ));
        return Ok(Verdict::Failure);
    }

    for remark in own().filter(|remark| remark.reason == RemarkReason::NotCalled) {
        progress.warning(&remark.message);
    }
    if let Some(failures) = observed.status.find(&ConditionType::InputsHandled) {
        progress.warning(&progress.printable(&failures.message));
    }
    Ok(Verdict::Success)
}

/// Edits or creates a profile, and returns its previous spec, if it existed, and its new generation.
async fn write(
    profiles: Api<'_, SchedulerProfile>,
    name: &str,
    edit: &(dyn Fn(&mut Value) + Sync),
) -> Result<(Option<Value>, i64)> {
    // The object is edited as JSON, because it must keep the settings that this release does not know.
    let profiles = profiles.with_field_manager(FIELD_MANAGER).undecoded();
    let new = json!({ "apiVersion": "orlop.dev/v1", "kind": "SchedulerProfile", "metadata": { "name": name }, "spec": {} });

    for _ in 0..MAX_ATTEMPTS {
        let existing = profiles.get_opt(name).await?;
        let mut object = existing.as_ref().map_or_else(|| new.clone(), |existing| existing.to_value());
        let spec = &mut object["spec"];
        let before = spec.clone();
        let plugins = &before["plugins"];
        ensure!(
            [plugins, &plugins["multiPoint"]].iter().all(|map| map.is_object() || map.is_null()),
            "spec.plugins is malformed; fix it with `kubectl edit schedulerprofile {name}`"
        );

        edit(spec);
        let written = match existing {
            Some(_) => profiles.replace(name, &object).await,
            None => profiles.create(&object).await,
        };
        match written {
            Err(error) if error.is_conflict() || error.is(Reason::AlreadyExists) => {}
            written => return Ok((existing.map(|_| before), written?.meta().generation)),
        }
    }
    bail!("cannot write the profile {name}: too many conflicting updates")
}
