//! Finds manifest settings that are valid, but that the host never reads or that can match nothing.

use super::{Found, rows_of};
use orlop_apimachinery::Selector;
use orlop_client::admission::is_of_plugins;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::declaration::{Input, InputRule, KeyRule};
use orlop_plugin::manifest::admission::{ContextObject, Rule};
use orlop_plugin::manifest::{AdmissionManifest, SchedulerManifest};
use orlop_plugin::{Manifest, did_you_mean};

/// The subresources whose requests have the operation CONNECT.
const CONNECTIONS: [&str; 4] = ["exec", "attach", "portforward", "proxy"];

pub(super) fn ineffective(manifest: &Manifest) -> Vec<String> {
    let mut found = Found::default();
    for (i, rule) in manifest.permissions.iter().enumerate() {
        let is_empty = rule.api_groups.is_empty() || rule.resources.is_empty() || rule.verbs.is_empty();
        found.flag(
            &format!("permissions[{i}]"),
            is_empty,
            "apiGroups, resources and verbs must not be empty",
        );
    }

    if let Some(section) = &manifest.scheduler {
        scheduler(&mut found, section);
    }
    if let Some(declaration) = manifest.controller.as_ref().and_then(|c| Declaration::parse(&c.0).ok()) {
        controller(&mut found, &declaration);
    }
    if let Some(section) = &manifest.admission {
        let mut verbs = manifest.permissions.iter().flat_map(|rule| &rule.verbs);
        let writes = verbs.any(|verb| !matches!(verb.as_str(), "get" | "list" | "watch"));
        found.flag("permissions", writes, "an admission plugin cannot write");
        for (i, one) in section.rules.iter().enumerate() {
            rule(&mut found, &format!("admission.rules[{i}]"), one);
        }
        for (i, one) in section.context.iter().enumerate() {
            context(&mut found, &format!("admission.context[{i}]"), one, section);
        }
    }
    found.0
}

fn scheduler(found: &mut Found, section: &SchedulerManifest) {
    found.flag("scheduler.hooks", section.hooks.is_empty(), "a plugin without hooks is never called");

    let normalizes = !matches!(section.normalize.as_str(), "" | "none");
    let scores = section.hooks.iter().any(|hook| hook == "score");
    found.flag("scheduler.normalize", normalizes && !scores, "needs the hook `score`");

    let has_pods = section.columns.iter().any(|column| column == "node.pods");
    let reads_pods = !section.placed_pod_fields.is_empty();
    found.flag("scheduler.placedPodFields", reads_pods && !has_pods, "needs the column `node.pods`");

    for (i, watch) in section.watches.iter().enumerate() {
        if let Err(error) = Selector::parse(&watch.label_selector) {
            found.0.push(format!("scheduler.watches[{i}].labelSelector: {error}"));
        }
    }
}

fn controller(found: &mut Found, declaration: &Declaration) {
    let has_no_keys = declaration.start.is_empty()
        && declaration.primaries.is_empty()
        && declaration.watches.iter().all(|watch| watch.keys.is_empty());
    found.flag("controller.watches", has_no_keys, "a controller without `keys` or `start` is never called");

    let has_account = !declaration.service_account.is_empty();
    found.flag("controller.serviceAccount", has_account, "a custom plugin always writes as its own user");

    for (i, watch) in declaration.watches.iter().enumerate() {
        for (k, rule) in watch.keys.iter().enumerate() {
            if let KeyRule::Fixed { path, values, .. } | KeyRule::Primaries { path, values, .. } = rule {
                let at = format!("controller.watches[{i}].keys[{k}]");
                found.flag(
                    &at,
                    path.is_empty() != values.is_empty(),
                    "`path` and `values` must be used together",
                );
            }
        }
    }

    let has_object = declaration.primary.is_some() || declaration.needs_all_resources();
    found.flag("controller.live", declaration.live && !has_object, "needs `primary`");
    for (i, input) in declaration.inputs.iter().enumerate() {
        let at = format!("controller.inputs[{i}]");
        found.flag(&at, reads_object(input) && !has_object, "is always empty without `primary`");

        let looks_up = matches!(input.by, InputRule::FieldOf { .. } | InputRule::Memo { .. });
        found.flag(&at, input.live && !looks_up, "`live` applies only to `fieldOf` and `memo`");
        found.flag(
            &at,
            !input.fields.is_empty() && input.resource.is_empty(),
            "`fields` does not apply to this rule",
        );

        let has_no_values = matches!(&input.by, InputRule::FieldIs { values, .. } if values.is_empty());
        found.flag(&at, has_no_values, "is always empty without `values`");
    }
}

/// Whether an input depends on the key's own object.
fn reads_object(input: &Input) -> bool {
    let by_rule = match &input.by {
        InputRule::Owned {}
        | InputRule::OwnedCounts { .. }
        | InputRule::Siblings {}
        | InputRule::Orphans { .. }
        | InputRule::Selected { .. }
        | InputRule::Owners {}
        | InputRule::Scale { .. } => true,
        InputRule::FieldOf { input, .. } => input.is_empty(),
        InputRule::Referencing { input, of, .. } => input.is_empty() && !of.is_empty(),
        _ => false,
    };
    by_rule || input.when_deleting || input.only_if.is_some() || !input.having.is_empty()
}

fn rule(found: &mut Found, at: &str, rule: &Rule) {
    for (k, pattern) in rule.resources.iter().enumerate() {
        let at = format!("{at}.resources[{k}]");
        let Some(rows) = rows_of(rule, pattern) else { continue };
        let is_exempt = rows.iter().all(|row| is_of_plugins(&row.gvr));
        found.flag(&at, is_exempt, "a custom plugin is never called for this resource");
        let is_in_scope = rows.iter().any(|row| rule.matches_scope(row.namespaced));
        found.flag(&at, !is_in_scope, "the rule's `scope` excludes this resource");

        let name = pattern.split_once('/').map_or("", |(_, name)| name);
        let subresources = || rows.iter().flat_map(|row| &row.subresources);
        let verbs = match subresources().find(|subresource| subresource.name == name) {
            Some(subresource) => subresource.verbs,
            None if name == "*" => continue,
            None if name.is_empty() => &["create", "update", "delete"],
            None => {
                let hint = did_you_mean(name, subresources().map(|subresource| subresource.name));
                found.0.push(format!("{at}: there is no subresource `{name}`{hint}"));
                continue;
            }
        };

        let mut possible = vec!["CREATE", "UPDATE", "DELETE"];
        possible.retain(|operation| verbs.iter().any(|verb| verb.eq_ignore_ascii_case(operation)));
        if CONNECTIONS.contains(&name) {
            possible = vec!["CONNECT"];
        } else if name == "binding" {
            // Unlike a webhook, a plugin sees the change to the pod.
            possible = vec!["UPDATE"];
        }
        let matches =
            possible.iter().any(|one| rule.operations.iter().any(|listed| listed == "*" || listed == one));
        found.flag(
            &at,
            !matches,
            &format!("the operations of `{pattern}` are {possible:?}, and the rule has none of them"),
        );
    }
}

fn context(found: &mut Found, at: &str, context: &ContextObject, section: &AdmissionManifest) {
    let waits = !context.wait_for.is_empty();
    if let Some(name) = &context.object_name {
        let is_malformed =
            name.is_empty() || name.contains('*') || name.matches('{').count() != name.matches('}').count();
        found.flag(at, is_malformed, "`objectName` must be a name or a template; omit it to get a list");
        found.flag(at, context.most.is_some(), "`most` does not apply with `objectName`");
        found.flag(at, waits && !context.live && context.only_for.is_empty(), "`waitFor` needs `live`");

        let only_deletes = section.rules.iter().flat_map(|rule| &rule.operations).all(|one| one == "DELETE");
        let has_path = context.paths().next().is_some();
        found.flag(
            at,
            only_deletes && has_path,
            "`objectName` reads the request's object, and a DELETE has none",
        );
    } else {
        found.flag(at, context.live || waits, "`live` and `waitFor` need `objectName`");
        found.flag(at, context.most == Some(0), "is always empty with `most: 0`");
    }

    for only in &context.only_for {
        let (resource, subresource) = only.split_once('/').unwrap_or((only, ""));
        let matches = |rule: &Rule| {
            let mut requests = rule.operations.iter().zip(&rule.api_groups);
            requests.any(|(operation, group)| rule.matches(operation, group, resource, subresource))
        };
        let is_matched = !only.contains('*') && section.rules.iter().any(matches);
        found.flag(
            at,
            !is_matched,
            &format!("`{only}` in `onlyFor` is not the name of a resource in `rules`"),
        );
    }

    let mut resources = section.rules.iter().flat_map(|rule| &rule.resources);
    let is_partial = !context.only_for.is_empty() && resources.any(|one| !context.only_for.contains(one));
    found.flag(
        at,
        context.required && is_partial,
        "`required` skips the plugin for every resource outside `onlyFor`",
    );
}
