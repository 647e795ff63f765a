//! `orlop plugin apply`: writes a Plugin object and what it refers to, and waits for the result.

use super::api::{condition, field, get, items, namespaces, plugins, until};
use super::cluster::{self, RECHECK_TIMEOUT, TIMEOUT, Written, object_name, wait, write};
use super::rbac::{self, Revisions};
use super::spec::{ApplySettings, Confinement, ModuleLocation, ResolvedSource, config, signature};
use super::{
    ApplyArgs, Verdict, attached, dry_run, inspect, permissions, registry, replacement, show, upload,
};
use anyhow::{Result, bail, ensure};
use kube::api::{Api, DynamicObject};
use orlop_plugin::{Inspection, Kind};
use orlop_plugin_set::object::{CHUNK_MISSING, FORBIDDEN, ROLLOUT_IMPOSSIBLE, STRANDED_FINALIZERS};
use orlop_plugin_set::program;
use orlop_plugin_tools::host::HOST;
use orlop_plugin_tools::languages::check_disclosure;
use orlop_plugin_tools::project::CONFIG_FILE;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) async fn apply(args: ApplyArgs) -> Result<Verdict> {
    let (wasm, found) = registry::load(&args.file).await?;
    inspect::warn(&found);
    if args.config.is_none() && args.file.join(CONFIG_FILE).exists() {
        eprintln!("note: only `orlop dev` reads {CONFIG_FILE}; to apply it, pass it to --config");
    }
    apply_module(args, wasm, found).await
}

pub(super) async fn apply_module(args: ApplyArgs, wasm: Vec<u8>, found: Inspection) -> Result<Verdict> {
    ensure!(args.dry_run.is_some() || args.output.is_text(), "--output requires --dry-run");
    ensure!(args.grant || !args.roles.is_set(), "--bind and --bind-any-role require --grant");
    let settings = settings(&args, &found)?;
    let image = args.image.as_deref().or(registry::reference(&args.file));
    let place = match (&args.at, image) {
        (Some(path), _) => ModuleLocation::File(path.clone()),
        (None, Some(reference)) => ModuleLocation::Image(reference.to_owned()),
        (None, None) => ModuleLocation::Cluster,
    };
    if args.dry_run.is_some()
        && matches!(place, ModuleLocation::Cluster)
        && let Some(parts) = program::split(&wasm)?
    {
        check_disclosure(&parts.files)?;
    }
    let located = place.locate(&wasm)?;

    let module = Module { wasm, found, located };
    if args.dry_run.is_some() {
        print(&args, module, settings)
    } else {
        install(&args, module, settings).await
    }
}

struct Module {
    wasm: Vec<u8>,
    found: Inspection,
    located: ResolvedSource,
}

/// Returns the settings that do not depend on the cluster.
fn settings(args: &ApplyArgs, found: &Inspection) -> Result<ApplySettings> {
    let signed = args.key.as_ref().map(|key| registry::sign(key, found.digest)).transpose()?;
    let settings = ApplySettings {
        confinement: Confinement::from_flags(
            args.namespaces.clone(),
            args.all_namespaces,
            found.manifest.kind,
        )?,
        config: args.config.as_deref().map(config).transpose()?,
        signature: args.signature.as_deref().map(signature).transpose()?.or(signed),
        shadow: args.shadow,
        finalizers: args.finalizers,
        audit: args.audit,
        endpoints: args.endpoints.to_change()?,
        records_last_applied: super::module::is_project(&args.file),
        ..ApplySettings::default()
    };

    if matches!(settings.endpoints, super::endpoints::Change::Replace(_))
        && found.manifest.kind != Kind::Cloud
    {
        bail!("--endpoint must be NAME=URL, with a name that the plugin declares");
    }
    if args.shadow && found.manifest.kind == Kind::Cloud {
        bail!("--shadow is not supported for cloud plugins, because their calls change the provider's state");
    }
    if settings.audit.enables(false) && found.manifest.kind != Kind::Admission {
        bail!("only admission plugins can audit objects");
    }
    Ok(settings)
}

fn print(args: &ApplyArgs, module: Module, mut settings: ApplySettings) -> Result<Verdict> {
    let Module { wasm, found, mut located } = module;
    let name = args.name.clone().unwrap_or_else(|| cluster::kebab(&found.manifest.name));
    if let Some(conflict) = replacement::conflict_with_binary(&name, &found.manifest) {
        eprintln!("error: {conflict}");
        return Ok(Verdict::Failure);
    }
    if let Some(config) = &settings.config {
        (HOST.check_config)(&found.manifest, config)?;
    }

    let needs = orlop_plugin_set::audit::needs(&found.manifest, settings.audit.enables(false));
    if args.grant {
        args.roles.note_omission(&needs, &[]);
        settings.grants = args.roles.select(needs)?;
    } else if !needs.is_empty() {
        eprintln!("note: the plugin needs permissions; --grant adds them to the object");
    }
    if found.manifest.kind == Kind::Scheduler {
        eprintln!(
            "note: unless a profile enables it, run `orlop plugin enable {name}` after you apply this object"
        );
    }

    located.fit_kubernetes(&wasm)?;
    dry_run::print(&name, &found, &located, &settings, args.output)
}

async fn install(args: &ApplyArgs, module: Module, mut settings: ApplySettings) -> Result<Verdict> {
    let Module { wasm, found, mut located } = module;
    let plugins = plugins(&args.connection).await?;
    let name = match &args.name {
        Some(name) => name.clone(),
        None => object_name(&plugins, &found.manifest.name).await?,
    };
    if let Some(conflict) = replacement::conflict(&plugins, &name, &found.manifest).await? {
        eprintln!("error: {conflict}");
        return Ok(Verdict::Failure);
    }

    let client = plugins.clone().into_client();
    let current = plugins.get_opt(&name).await?;
    if attached::is_attached(&client).await? {
        located.fit_kubernetes(&wasm)?;
    }

    let confined = match &settings.confinement {
        Confinement::Keep => current.as_ref().and_then(namespaces),
        Confinement::Remove => None,
        Confinement::Set(all) => Some(all.iter().map(String::as_str).collect()),
    };
    if args.grant {
        let has_audit =
            settings.audit.enables(current.as_ref().is_some_and(|it| it.data["spec"]["audit"].is_object()));
        let needs = orlop_plugin_set::audit::needs(&found.manifest, has_audit);
        let granted = current.as_ref().and_then(|it| permissions::rules(it, "/spec/grants").ok());
        let granted = granted.unwrap_or_default();
        args.roles.note_omission(&needs, &granted);
        settings.narrowed_grants = args.roles.narrow(&granted);
        settings.grants =
            permissions::requested(&client, args.roles.select(needs)?, confined.as_deref()).await?;
    }

    let uploaded = upload::upload(client.clone(), &located.chunks).await?;
    if uploaded > 0 {
        println!("uploaded {uploaded} of the module's {} chunks", located.chunks.len());
    }
    let has_new_interpreter = upload::interpreter(&client, &located).await?;
    if has_new_interpreter {
        println!("uploaded the interpreter");
    }

    let Written { generation, is_change, kept_config } =
        write(&plugins, &name, &found, &located, &settings).await?;
    if let Some(current) = &current {
        note_replacement(&name, &current.data["spec"], &located, found.manifest.kind);
    }
    let has_new_roles = rbac::write_or_note(&plugins, &name, Revisions::Applied(&found.manifest)).await;
    // Until now nothing referred to the chunks, so a very slow upload may have lost its first ones.
    upload::upload(client.clone(), &located.chunks).await?;
    if has_new_interpreter {
        upload::interpreter(&client, &located).await?;
    }

    let granted: BTreeSet<_> = settings.grants.iter().map(permissions::format_rule).collect();
    granted.iter().for_each(|rule| println!("granted: {rule}"));
    if !is_change {
        // A master retries an active revision that lacked a chunk less often than a new one.
        wait_for_recheck(
            &plugins,
            &name,
            if uploaded > 0 || has_new_interpreter { TIMEOUT } else { RECHECK_TIMEOUT },
        )
        .await?;
    }
    if has_new_roles {
        rbac::wait_until_noticed(&plugins, &name, generation, args.wait.timeout).await?;
    }

    let wanted = found.digest.to_string();
    let is_expected = |plugin: &DynamicObject| field(plugin, "/status/activeDigest") == wanted;
    let verdict = wait(&plugins, &name, generation, args.wait.timeout, is_expected).await?;
    if matches!(verdict, Verdict::Failure)
        && args.shadow
        && condition(&get(&plugins, &name).await?, "Ready")
            .is_some_and(|it| it["reason"] == ROLLOUT_IMPOSSIBLE)
    {
        eprintln!("note: --shadow is a rollout too; apply the module without it");
    }
    if matches!(verdict, Verdict::Failure) && kept_config {
        eprintln!("note: the previous version's configuration was kept; replace it with --config");
    }
    if matches!(verdict, Verdict::Success) && found.manifest.kind == Kind::Planner && !args.shadow {
        // The message says which planner is in use.
        println!("status: {}", show::printable(&field(&get(&plugins, &name).await?, "/status/message")));
    }
    if matches!(verdict, Verdict::Success) && found.manifest.kind == Kind::Scheduler {
        let known =
            until(&plugins, &name, RECHECK_TIMEOUT, |p| p.data["status"]["profiles"].is_array()).await?;
        if known.is_some_and(|plugin| items(&plugin, "/status/profiles").is_empty()) {
            if args.enables {
                return super::profiles::enable_by_default(name, args.connection.clone()).await;
            }
            println!("note: no profile enables it; run `orlop plugin enable {name}`");
        }
    }
    Ok(verdict)
}

/// Files with the same stem get the same object, so an apply can replace an unrelated plugin.
fn note_replacement(name: &str, previous: &Value, located: &ResolvedSource, kind: Kind) {
    let code = |source: &Value| {
        source["program"]["main"].as_str().map_or_else(|| "a compiled module".to_owned(), show::printable)
    };
    let old_code = code(&previous["source"]);
    let new_code = code(&located.source);
    let old_kind = previous["kind"].as_str().map_or_else(|| kind.to_string(), show::printable);

    if old_code != new_code || old_kind != kind.as_str() {
        eprintln!(
            "note: in plugin.orlop.dev/{name}, {new_code} ({kind}) replaces {old_code} ({old_kind}); to keep both, run \
             `orlop plugin rollback {name}`, and apply with another --name"
        );
    }
}

/// Waits for the cluster to recheck a plugin that was refused for a cause that can end without a change to the object.
async fn wait_for_recheck(plugins: &Api<DynamicObject>, name: &str, timeout: Duration) -> Result<()> {
    let causes = [FORBIDDEN, CHUNK_MISSING, STRANDED_FINALIZERS];
    let lacks = |c: &Value| c["type"] == "Ready" && causes.iter().any(|cause| c["reason"] == *cause);
    until(plugins, name, timeout, |p| !items(p, "/status/conditions").iter().any(lacks)).await.map(drop)
}
