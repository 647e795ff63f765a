//! Writes a Plugin object and what it refers to, and waits for the result.

use crate::audit_settings::AuditChange;
use crate::cluster::{self, RECHECK_TIMEOUT, TIMEOUT, Written, object_name, wait, write};
use crate::delegation::BindOptions;
use crate::dry_run::{self, Objects};
use crate::endpoints::EndpointFlags;
use crate::lookup::get;
use crate::policy_settings::{self, PolicyFlags};
use crate::rbac::{self, Revisions};
use crate::spec::{ApplySettings, Confinement, ModuleLocation, ResolvedSource, config, signature};
use crate::waiting::until;
use crate::{
    Environment, Progress, Session, Verdict, attached, kinds, permissions, profiles, registry, replacement,
    upload,
};
use anyhow::{Result, bail, ensure};
use orlop_plugin::{Inspection, Kind};
use orlop_plugin_api::{ConditionReason, ConditionType, Plugin, StoredSpec};
use orlop_plugin_set::declarations::Served;
use orlop_plugin_set::object::FinalizerPolicy;
use orlop_plugin_set::program;
use orlop_plugin_tools::host::HOST;
use orlop_plugin_tools::languages::check_disclosure;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How to apply a module. A setting that is absent keeps its current value, except for the signature.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The name of the Plugin object. The default comes from the manifest.
    pub name: Option<String>,
    pub location: ModuleLocation,
    /// Whether the module was built from source files. A later `kubectl apply` then removes the settings that it lacks.
    pub is_project: bool,
    /// See [`config`].
    pub config: Option<String>,
    /// A signature in base64, or a file that contains one.
    pub signature: Option<String>,
    /// A file with the private key that signs the module.
    pub key: Option<PathBuf>,
    pub endpoints: EndpointFlags,
    /// Whether to grant the permissions that the manifest requests.
    pub grant: bool,
    pub roles: BindOptions,
    /// The namespaces to which the plugin is confined.
    pub namespaces: Option<Vec<String>>,
    /// Whether to remove the confinement.
    pub all_namespaces: bool,
    pub policy: PolicyFlags,
    /// Whether the module stays in shadow until it is promoted.
    pub shadow: bool,
    /// Whether the revision decides even if it fails on existing objects.
    pub skip_trial: bool,
    /// What becomes of the finalizers that this update drops.
    pub finalizers: Option<FinalizerPolicy>,
    pub audit: AuditChange,
    /// Whether to enable a scheduler plugin that is in no profile.
    pub enables: bool,
    /// How long to wait for the cluster to load the plugin. 0 is no limit.
    pub timeout: Duration,
}

/// Returns the settings that do not depend on the cluster.
pub(crate) fn settings(options: &Options, found: &Inspection) -> Result<ApplySettings> {
    ensure!(options.grant || !options.roles.is_set(), "--bind and --bind-any-role require --grant");

    let signed = options.key.as_ref().map(|key| registry::sign(key, found.digest)).transpose()?;
    let settings = ApplySettings {
        confinement: Confinement::from_flags(
            options.namespaces.clone(),
            options.all_namespaces,
            found.manifest.kind,
        )?,
        policy: options.policy.to_change(found.manifest.kind)?,
        config: options.config.as_deref().map(config).transpose()?,
        signature: options.signature.as_deref().map(signature).transpose()?.or(signed),
        shadow: options.shadow,
        skip_trial: options.skip_trial,
        finalizers: options.finalizers,
        audit: options.audit,
        endpoints: options.endpoints.to_change()?,
        records_last_applied: options.is_project,
        ..ApplySettings::default()
    };

    if matches!(settings.endpoints, crate::endpoints::Change::Replace(_))
        && found.manifest.kind != Kind::Cloud
    {
        bail!("--endpoint must be NAME=URL, with a name that the plugin declares");
    }
    if options.shadow && found.manifest.kind == Kind::Cloud {
        bail!("--shadow is not supported for cloud plugins, because their calls change the provider's state");
    }
    if options.skip_trial && !matches!(found.manifest.kind, Kind::Admission | Kind::Scheduler) {
        bail!("--skip-trial is only for admission and scheduler plugins, because no others have a trial");
    }
    if settings.audit.enables(false) && found.manifest.kind != Kind::Admission {
        bail!("only admission plugins can audit objects");
    }
    Ok(settings)
}

/// Returns the objects that [`install`] would write to a new cluster, or `None` if that would refuse the plugin's name.
pub fn render(
    environment: &Environment,
    options: &Options,
    wasm: &[u8],
    found: &Inspection,
) -> Result<Option<Objects>> {
    if options.location == ModuleLocation::Cluster
        && let Some(parts) = program::split(wasm)?
    {
        check_disclosure(&parts.files)?;
    }
    objects(environment, options, wasm, found)
}

/// Like [`render`], for objects that are not printed, and may therefore have any file of the project.
pub fn objects(
    environment: &Environment,
    options: &Options,
    wasm: &[u8],
    found: &Inspection,
) -> Result<Option<Objects>> {
    let progress = environment.progress;
    let mut settings = settings(options, found)?;
    let mut located = options.location.clone().locate(environment, wasm)?;

    let name = options.name.clone().unwrap_or_else(|| cluster::kebab(&found.manifest.name));
    if let Some(conflict) = replacement::conflict_with_binary(environment.builtins, &name, &found.manifest) {
        progress.error(&conflict.to_string());
        return Ok(None);
    }
    if let Some(config) = &settings.config {
        (HOST.check_config)(&found.manifest, config)?;
    }

    let manifest = Served::built_in().resolve(&found.manifest);
    let needs = orlop_plugin_set::audit::needs(&manifest, settings.audit.enables(false));
    if options.grant {
        options.roles.note_omission(&needs, &[], progress);
        settings.grants = options.roles.select(needs)?;
    } else if !needs.is_empty() {
        progress.note("the plugin needs permissions; --grant adds them to the object");
    }
    if found.manifest.kind == Kind::Scheduler {
        progress.note(&format!(
            "unless a profile enables it, run `orlop plugin enable {name}` after you apply this object"
        ));
    }

    located.fit_kubernetes(wasm)?;
    Ok(Some(dry_run::objects(&name, found, &located, &settings, progress)))
}

/// Creates or updates a plugin, and waits until it is active, rejected, or in a shadow or canary rollout.
pub async fn install(
    environment: &Environment,
    options: &Options,
    wasm: &[u8],
    found: &Inspection,
    connect: impl Future<Output = Result<Session>>,
) -> Result<Verdict> {
    let progress = environment.progress;
    let mut settings = settings(options, found)?;
    let mut located = options.location.clone().locate(environment, wasm)?;

    let session = &connect.await?;
    let name = match &options.name {
        Some(name) => name.clone(),
        None => object_name(session, &found.manifest.name).await?,
    };
    if let Some(conflict) = replacement::conflict(session, &name, &found.manifest).await? {
        progress.error(&conflict.to_string());
        return Ok(Verdict::Failure);
    }

    let client = &session.client;
    let current = session.plugins().get_opt(&name).await?;
    if attached::is_attached(client).await? {
        located.fit_kubernetes(wasm)?;
    }

    let confined = match &settings.confinement {
        Confinement::Keep => current.as_ref().and_then(permissions::namespaces),
        Confinement::Remove => None,
        Confinement::Set(all) => Some(all.iter().map(String::as_str).collect()),
    };
    if options.grant {
        let has_audit = settings.audit.enables(current.as_ref().is_some_and(|it| it.spec.audit.is_some()));
        let manifest = kinds::resolve(&session.client, &found.manifest).await?;
        let needs = orlop_plugin_set::audit::needs(&manifest, has_audit);
        let granted = current.as_ref().and_then(|it| permissions::granted(it).ok());
        let granted = granted.unwrap_or_default();
        options.roles.note_omission(&needs, &granted, progress);
        settings.narrowed_grants = options.roles.narrow(&granted);
        settings.grants =
            permissions::requested(session, options.roles.select(needs)?, confined.as_deref()).await?;
    }

    let uploaded = upload::upload(client, &located.chunks).await?;
    if uploaded > 0 {
        progress.result(&format!("uploaded {uploaded} of the module's {} chunks", located.chunks.len()));
    }
    let has_new_interpreter = upload::interpreter(client, &located).await?;
    if has_new_interpreter {
        progress.result("uploaded the interpreter");
    }

    let Written { generation, is_change, kept_config } =
        write(session, &name, found, &located, &settings).await?;
    if let Some(current) = &current {
        note_replacement(progress, &name, &current.spec, &located, found.manifest.kind);
    }
    let has_new_roles = rbac::write_or_note(session, &name, Revisions::Applied(&found.manifest)).await;
    // Until now nothing referred to the chunks, so a very slow upload may have lost its first ones.
    upload::upload(client, &located.chunks).await?;
    if has_new_interpreter {
        upload::interpreter(client, &located).await?;
    }

    let granted: BTreeSet<_> = settings.grants.iter().map(permissions::format_rule).collect();
    granted.iter().for_each(|rule| progress.result(&format!("granted: {rule}")));
    if !is_change {
        // A master retries an active revision that lacked a chunk less often than a new one.
        wait_for_recheck(
            session,
            &name,
            if uploaded > 0 || has_new_interpreter { TIMEOUT } else { RECHECK_TIMEOUT },
        )
        .await?;
    }
    if !is_change && options.skip_trial {
        until(session.plugins(), &name, TIMEOUT, |plugin| !is_refused_by_trial(plugin)).await?;
    }
    if has_new_roles {
        rbac::wait_until_noticed(session, &name, generation, options.timeout).await?;
    }

    let wanted = found.digest.to_string();
    let is_expected = |plugin: &Plugin| plugin.status.active_digest == wanted;
    let verdict = wait(session, &name, generation, options.timeout, is_expected).await?;
    if matches!(verdict, Verdict::Failure)
        && options.shadow
        && has_reason(&get(session, &name).await?, &[ConditionReason::RolloutImpossible])
    {
        progress.note("--shadow is a rollout too; apply the module without it");
    }
    if matches!(verdict, Verdict::Failure) && !is_change && is_refused_by_trial(&get(session, &name).await?) {
        progress.note("the plugin is unchanged, so this is the result of its earlier trial");
    }
    if options.policy.mode.is_none() && current.is_some() && matches!(verdict, Verdict::Success) {
        policy_settings::note_kept_mode(session, &name).await?;
    }
    if matches!(verdict, Verdict::Failure) && kept_config {
        progress.note("the previous version's configuration was kept; replace it with --config");
    }
    if matches!(verdict, Verdict::Success) && found.manifest.kind == Kind::Planner && !options.shadow {
        // The message says which planner is in use.
        progress
            .result(&format!("status: {}", progress.printable(&get(session, &name).await?.status.message)));
    }
    if matches!(verdict, Verdict::Success) && found.manifest.kind == Kind::Scheduler {
        let known =
            until(session.plugins(), &name, RECHECK_TIMEOUT, |plugin| plugin.status.profiles.is_some())
                .await?;
        if known.and_then(|plugin| plugin.status.profiles).is_some_and(|profiles| profiles.is_empty()) {
            if options.enables {
                return profiles::enable(session, &name, None, None, None).await;
            }
            progress.result(&format!("note: no profile enables it; run `orlop plugin enable {name}`"));
        }
    }
    Ok(verdict)
}

/// Whether the condition `Ready` has one of these reasons.
fn has_reason(plugin: &Plugin, reasons: &[ConditionReason]) -> bool {
    plugin.status.find(&ConditionType::Ready).is_some_and(|ready| reasons.contains(&ready.reason))
}

fn is_refused_by_trial(plugin: &Plugin) -> bool {
    has_reason(plugin, &[ConditionReason::TrialFailed, ConditionReason::TrialIncomplete])
}

/// Files with the same stem get the same object, so an apply can replace an unrelated plugin.
fn note_replacement(
    progress: &dyn Progress,
    name: &str,
    previous: &StoredSpec,
    located: &ResolvedSource,
    kind: Kind,
) {
    let code = |main: Option<&str>| {
        main.map_or_else(|| "a compiled module".to_owned(), |text| progress.printable(text))
    };
    let old_code = code(previous.source.program.as_ref().map(|program| program.main.as_str()));
    let new_code = code(located.source.program.as_ref().map(|program| program.main.as_str()));
    let old_kind =
        if previous.kind.is_empty() { kind.to_string() } else { progress.printable(&previous.kind) };

    if old_code != new_code || old_kind != kind.as_str() {
        progress.note(&format!(
            "in plugin.orlop.dev/{name}, {new_code} ({kind}) replaces {old_code} ({old_kind}); to keep both, run \
             `orlop plugin rollback {name}`, and apply with another --name"
        ));
    }
}

/// Waits for the cluster to recheck a plugin that was refused for a cause that can end without a change to the object.
async fn wait_for_recheck(session: &Session, name: &str, timeout: Duration) -> Result<()> {
    let causes = [
        ConditionReason::Forbidden,
        ConditionReason::ChunkMissing,
        ConditionReason::InvalidDeclaration,
        ConditionReason::StrandedFinalizers,
    ];
    until(session.plugins(), name, timeout, |plugin| !has_reason(plugin, &causes)).await?;
    Ok(())
}
