//! Plugin objects of a running cluster: apply, list, history, promote, rollback.

use super::api::{FIELD_MANAGER, POLL, TRIES, api, client, field, get, items, number, plugins, until};
use super::inspect::warn;
use super::spec::{Located, Place, Wish, config, revise, signature};
use super::{ApplyArgs, ListArgs, NameArgs, RollbackArgs, Verdict, show};
use super::{registry, rights};
use anyhow::{Context, Result, bail};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};

use kube::core::DynamicObject;
use orlop_plugin::{Inspection, Kind};
use orlop_plugin_manager::object::{FORBIDDEN, PLUGINS};
use serde_json::{Value, json};

use std::time::{Duration, Instant};

/// How long the cluster's verdict is waited for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer for each MiB of a module: one with an interpreter inside takes long to compile on a busy machine.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(6);
/// How long it takes at most until the cluster looks again at a plugin that lacked a permission.
const RECONSIDERED: Duration = Duration::from_secs(5);

pub(super) async fn apply(args: ApplyArgs) -> Result<Verdict> {
    let (wasm, found) = registry::load(&args.file).await?;
    let signed = args.key.map(|key| registry::sign(&key, found.digest)).transpose()?;
    warn(&found);
    let wish = Wish {
        config: args.config.as_deref().map(config).transpose()?,
        signature: args.signature.as_deref().map(signature).transpose()?.or(signed),
        grants: if args.grant { orlop_plugin_manager::access::needs(&found.manifest) } else { Vec::new() },
        shadow: args.shadow,
        endpoints: args.endpoint.iter().map(|given| super::spec::endpoint(given)).collect::<Result<_>>()?,
    };
    if wish.shadow && found.manifest.kind == Kind::Cloud {
        anyhow::bail!("--shadow: a cloud plugin acts at its provider, so that it has no shadow");
    }
    let place = match (args.at, args.image.or(registry::reference(&args.file).map(str::to_owned))) {
        (Some(path), _) => Place::File(path),
        (None, Some(reference)) => Place::Image(reference),
        (None, None) => Place::Inline,
    };
    let located = place.locate(&wasm)?;
    let plugins = plugins(&args.connection).await?;
    let name = match args.name {
        Some(name) => name,
        None => object_name(&plugins, &found.manifest.name).await?,
    };
    let Written { generation, is_change, kept_config } =
        write(&plugins, &name, &found, &located, &wish).await?;
    wish.grants.iter().for_each(|rule| println!("granted: {}", rights::words(rule)));
    if !is_change {
        reconsidered(&plugins, &name).await?;
    }
    let wanted = found.digest.to_string();
    let patience = TIMEOUT + TIMEOUT_PER_MIB * u32::try_from(found.size >> 20).unwrap_or(0);
    let is_it = |plugin: &DynamicObject| field(plugin, "/status/activeDigest") == wanted;
    let verdict = wait(&plugins, &name, generation, patience, is_it).await?;
    if matches!(verdict, Verdict::No) && kept_config {
        eprintln!("note: the configuration is that of the version before; --config replaces it");
    }
    if matches!(verdict, Verdict::Yes) && found.manifest.kind == Kind::Scheduler {
        let known = until(&plugins, &name, RECONSIDERED, |p| p.data["status"]["profiles"].is_array()).await?;
        if known.is_some_and(|plugin| items(&plugin, "/status/profiles").is_empty()) {
            println!("note: no profile enables it; `orlop plugin enable {name}` does");
        }
    }
    Ok(verdict)
}

/// Waits for as long as it takes until a plugin that lacked a permission is looked at again: it may have got that since,
/// and the object has not changed.
async fn reconsidered(plugins: &Api<DynamicObject>, name: &str) -> Result<()> {
    let lacks = |c: &Value| c["type"] == "Ready" && c["reason"] == FORBIDDEN;
    until(plugins, name, RECONSIDERED, |p| !items(p, "/status/conditions").iter().any(lacks)).await.map(drop)
}

/// Waits until what was asked for by a generation is active, tried in shadow or as a canary, or refused.
pub(super) async fn wait(
    plugins: &Api<DynamicObject>,
    name: &str,
    generation: i64,
    patience: Duration,
    is_it: impl Fn(&DynamicObject) -> bool,
) -> Result<Verdict> {
    let begin = Instant::now();
    loop {
        let plugin = get(plugins, name).await?;
        let state = field(&plugin, "/status/state");
        if number(&plugin, "/status/observedGeneration") >= generation {
            match state.as_str() {
                "Active" if is_it(&plugin) => {
                    println!(
                        "plugin.orlop.dev/{name} is active ({})",
                        field(&plugin, "/status/activeDigest")
                    );
                    return Ok(Verdict::Yes);
                }
                "Refused" | "RolledBack" | "Suspended" | "Disabled" => {
                    let message = field(&plugin, "/status/message");
                    eprintln!("error: plugin.orlop.dev/{name} is not active: {state}: {message}");
                    return Ok(Verdict::No);
                }
                // How long that takes is for its rollout to say; nobody waits at a terminal for it.
                state if is_tried(state) => {
                    println!(
                        "plugin.orlop.dev/{name} is in stage {state}; `orlop plugin status {name}` shows how it fares, \
                         `orlop plugin promote {name}` switches it on"
                    );
                    return Ok(Verdict::Yes);
                }
                _ => {}
            }
        }
        if begin.elapsed() > patience {
            bail!(
                "plugin.orlop.dev/{name} was written, but the cluster did not say within {} s what became of it (state {state})",
                patience.as_secs()
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

pub(super) async fn patch(plugins: &Api<DynamicObject>, name: &str, spec: Value) -> Result<i64> {
    let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    let patched = plugins.patch(name, &parameters, &Patch::Merge(json!({ "spec": spec }))).await;
    let patched = patched.with_context(|| format!("plugin.orlop.dev/{name} cannot be written"))?;
    Ok(patched.metadata.generation.unwrap_or(0))
}

/// What became of a write.
struct Written {
    /// To wait for.
    generation: i64,

    /// The object did not ask for the same before.
    is_change: bool,
    /// A configuration that was there stayed.
    kept_config: bool,
}

/// Creates the object or revises it.
async fn write(
    plugins: &Api<DynamicObject>,
    name: &str,
    found: &Inspection,
    located: &Located,
    wish: &Wish,
) -> Result<Written> {
    let generation = |object: &DynamicObject| object.metadata.generation.unwrap_or(0);
    for _ in 0..TRIES {
        let written = match plugins.get_opt(name).await? {
            Some(there) => {
                let mut object = serde_json::to_value(&there)?;
                revise(&mut object, found, located, wish);
                let kept = wish.config.is_none()
                    && object.pointer("/spec/config").is_some_and(|c| !c.is_null() && *c != json!({}));
                replace(plugins, name, &object).await.map(|written| Written {
                    generation: generation(&written),

                    is_change: generation(&written) != generation(&there),
                    kept_config: kept,
                })
            }
            None => {
                let mut object = json!({
                    "apiVersion": PLUGINS.api_version(),
                    "kind": "Plugin",
                    "metadata": { "name": name },
                });
                revise(&mut object, found, located, wish);
                let params =
                    PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
                let object = serde_json::from_value(object)?;
                plugins.create(&params, &object).await.map(|written| Written {
                    generation: generation(&written),

                    is_change: true,
                    kept_config: false,
                })
            }
        };
        match written {
            // Somebody else, such as whoever writes the status, was faster.
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            written => return written.with_context(|| format!("plugin.orlop.dev/{name} cannot be written")),
        }
    }
    bail!("plugin.orlop.dev/{name} cannot be written: others change it again and again")
}

/// Replaces annotations and spec, where the object is still as it was read: a merge patch would leave keys of the old
/// values behind. Takes no more than the verb `patch`.
async fn replace(plugins: &Api<DynamicObject>, name: &str, object: &Value) -> kube::Result<DynamicObject> {
    let fields = ["/metadata/resourceVersion", "/metadata/annotations", "/spec"];
    let patch: Vec<Value> = fields
        .into_iter()
        .filter_map(|path| Some((path, object.pointer(path).filter(|value| !value.is_null())?)))
        .map(|(path, value)| json!({ "op": "add", "path": path, "value": value }))
        .collect();
    let request =
        http::Request::patch(format!("{}/{name}?fieldManager={FIELD_MANAGER}", plugins.resource_url()))
            .header(http::header::CONTENT_TYPE, "application/json-patch+json")
            .body(serde_json::to_vec(&patch).map_err(kube::Error::SerdeError)?)
            .map_err(kube::Error::HttpError)?;
    plugins.clone().into_client().request(request).await
}

/// The object whose plugin calls itself `plugin`, so that applying replaces it.
async fn object_name(plugins: &Api<DynamicObject>, plugin: &str) -> Result<String> {
    let all = plugins.list(&ListParams::default()).await.context("cannot list the plugins of the cluster")?;
    let same = all.items.iter().find(|o| field(o, "/status/plugin") == plugin);
    Ok(same.and_then(|o| o.metadata.name.clone()).unwrap_or_else(|| kebab(plugin)))
}

/// `node-name` for `NodeName`.
fn kebab(name: &str) -> String {
    let mut out = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !out.is_empty() && !out.ends_with('-') {
            out.push('-');
        }
        out.push(if c == '_' { '-' } else { c.to_ascii_lowercase() });
    }
    out
}

pub(super) async fn list(args: ListArgs) -> Result<Verdict> {
    let plugins = plugins(&args.connection).await?.list(&ListParams::default()).await?;
    let row = |plugin: &DynamicObject| {
        let name = plugin.metadata.name.clone().unwrap_or_default();
        let status = |name: &str| field(plugin, &format!("/status/{name}"));
        [name, status("kind"), status("state"), status("failures"), status("message")]
    };
    let rows: Vec<[String; 5]> = plugins.items.iter().map(row).collect();
    show::table(["NAME", "KIND", "STATE", "FAILURES", "MESSAGE"], &rows)?;
    Ok(Verdict::Yes)
}

/// The revisions of a plugin, by number.
async fn revisions(client: kube::Client, name: &str) -> Result<Vec<DynamicObject>> {
    let all = api(client, "PluginRevision", "pluginrevisions");
    let of = ListParams::default().fields(&format!("spec.plugin={name}"));
    let mut found = all.list(&of).await.context("the revisions of plugins cannot be read")?.items;
    found.sort_by_key(|r| number(r, "/spec/revision"));
    Ok(found)
}

pub(super) async fn history(args: NameArgs) -> Result<Verdict> {
    let client = client(&args.connection).await?;
    let plugin = get(&api(client.clone(), "Plugin", &PLUGINS.resource), &args.name).await?;
    let active = number(&plugin, "/status/activeRevision");
    let row = |revision: &DynamicObject| {
        let number = number(revision, "/spec/revision");
        let created =
            revision.metadata.creation_timestamp.as_ref().map(|t| t.0.to_string()).unwrap_or_default();
        [
            number.to_string(),
            if number == active { "*".to_owned() } else { String::new() },
            field(revision, "/status/stage"),
            field(revision, "/spec/digest"),
            show::age(&created),
            field(revision, "/status/message"),
        ]
    };
    let rows: Vec<[String; 6]> = revisions(client, &args.name).await?.iter().map(row).collect();
    show::table(["REVISION", "ACTIVE", "STAGE", "DIGEST", "AGE", "MESSAGE"], &rows)?;
    Ok(Verdict::Yes)
}

pub(super) async fn promote(args: NameArgs) -> Result<Verdict> {
    let plugins = plugins(&args.connection).await?;
    let plugin = get(&plugins, &args.name).await?;
    let state = field(&plugin, "/status/state");
    if !is_tried(&state) {
        bail!(
            "nothing of plugin.orlop.dev/{} is in shadow or canary that could be promoted; its state is {state}",
            args.name
        );
    }
    let digest = field(&plugin, "/status/activeDigest");
    let generation = patch(&plugins, &args.name, json!({ "rollout": null })).await?;
    // Two revisions of one module are told apart by their numbers, which a new one gets a little later.
    let candidate = number(&plugin, "/status/candidateRevision");
    let is_it = |p: &DynamicObject| match candidate {
        0 => field(p, "/status/activeDigest") != digest,
        candidate => number(p, "/status/activeRevision") == candidate,
    };
    wait(&plugins, &args.name, generation, TIMEOUT, is_it).await
}

fn is_tried(state: &str) -> bool {
    matches!(state, "Shadow" | "Canary")
}

pub(super) async fn rollback(args: RollbackArgs) -> Result<Verdict> {
    let client = client(&args.connection).await?;
    let plugins = api(client.clone(), "Plugin", &PLUGINS.resource);
    let plugin = get(&plugins, &args.name).await?;
    if args.undo {
        let generation = patch(&plugins, &args.name, json!({ "revision": null, "enabled": null })).await?;
        return wait(&plugins, &args.name, generation, TIMEOUT, |_| true).await;
    }
    let active = number(&plugin, "/status/activeRevision");
    let revisions = revisions(client, &args.name).await?;
    let known: Vec<i64> = revisions.iter().map(|r| number(r, "/spec/revision")).collect();
    let listed = || known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let to = match args.to {
        Some(to) if known.contains(&to) => to,
        Some(to) => bail!("plugin.orlop.dev/{} has no revision {to}; it has {}", args.name, listed()),
        None if active > 0 && is_tried(&field(&plugin, "/status/state")) => active,
        None => {
            let stages = revisions.iter().map(|r| (number(r, "/spec/revision"), field(r, "/status/stage")));
            match before(active, stages) {
                Some(to) => to,
                None if plugin.data.pointer("/spec/source/builtin").is_none_or(Value::is_null) => {
                    return switch_off(&plugins, &args.name).await;
                }
                None => bail!(
                    "plugin.orlop.dev/{} has no revision before {active} that was not given up, and it came with the \
                     program; it has {}; choose one by --to, or switch it off by `spec: {{enabled: false}}`",
                    args.name,
                    listed()
                ),
            }
        }
    };
    let generation = patch(&plugins, &args.name, json!({ "revision": to })).await?;
    let verdict =
        wait(&plugins, &args.name, generation, TIMEOUT, |p| number(p, "/status/activeRevision") == to)
            .await?;
    if matches!(verdict, Verdict::Yes) {
        println!(
            "revision {to} runs; `orlop plugin rollback {} --undo` returns to what the object says",
            args.name
        );
    }
    Ok(verdict)
}

/// Rolls back what has no revision to go back to: as before it came.
async fn switch_off(plugins: &Api<DynamicObject>, name: &str) -> Result<Verdict> {
    let generation = patch(plugins, name, json!({ "enabled": false })).await?;
    let begin = Instant::now();
    loop {
        let plugin = get(plugins, name).await?;
        let told = number(&plugin, "/status/observedGeneration") >= generation;
        if told && field(&plugin, "/status/state") == "Disabled" {
            println!(
                "plugin.orlop.dev/{name} is switched off, because it has no earlier revision that is good; `orlop plugin \
                 rollback {name} --undo` switches it on again"
            );
            return Ok(Verdict::Yes);
        }
        if begin.elapsed() > TIMEOUT {
            bail!(
                "plugin.orlop.dev/{name} was to be switched off, but the cluster did not say within {} s that it is",
                TIMEOUT.as_secs()
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The newest revision before the active one that was not given up.
fn before(active: i64, stages: impl Iterator<Item = (i64, String)>) -> Option<i64> {
    let good = |stage: &str| !matches!(stage, "Refused" | "RolledBack");
    stages.filter(|(number, stage)| *number < active && good(stage)).map(|(number, _)| number).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_that_was_given_up_is_not_gone_back_to() {
        let stages = || {
            [(1, "Standby"), (2, "Refused"), (3, "RolledBack"), (4, "Active")].map(|(n, s)| (n, s.to_owned()))
        };
        assert_eq!(before(4, stages().into_iter()), Some(1));
        assert_eq!(before(1, stages().into_iter()), None);
        assert_eq!(before(5, stages().into_iter()), Some(4));
    }

    #[test]
    fn object_names_are_made_of_upstreams_names() {
        assert_eq!(kebab("NodeName"), "node-name");
        assert_eq!(kebab("replicaset"), "replicaset");
        assert_eq!(kebab("Cost_aware"), "cost-aware");
    }
}
