//! The parts of the host that a plugin needs outside a cluster: the scheduler plugin adapter, and the checks of
//! configurations, controller plans and writes.

use crate::workbench::{CallMode, ConfigRejection, Host, PlanRejection};
use orlop_config_schema::ConfigError;
use orlop_controller_manager::plan::{Op, PlannedWrite, Response, Write};
use orlop_controller_manager::{Grant, PluginFailure};
use orlop_plugin::{Compiled, Kind, Manifest, PluginOptions, Runtime};
use orlop_plugin_set::vocabulary::{self, Known, NameError};
use orlop_plugin_set::{access, results, sections, settings};
use orlop_scheduler::framework::{PluginError, SchedulerPlugin};
use orlop_scheduler_adapter::wasm::{Supervisor, WasmPlugin, convert_error};
use serde_json::{Map, Value};

/// The real host's adapters and checks, for a workbench. Only the binary has the built-in scheduler plugins, which a
/// planner's tests need.
pub const HOST: Host = Host {
    open_scheduler: open,
    check_config,
    check_plan,
    check_object,
    scheduler_plugins: || orlop_simulator::Modules::new([], None, None),
    interpreters: &[],
    precompiled: None,
};

/// Does not count failures, because the caller sees each one. Rejects writes that a user's plugin may not make.
struct Unsupervised {
    permissions: Vec<Grant>,
    call_mode: CallMode,
}

impl Supervisor for Unsupervised {
    fn ended(&self, _outcome: Result<(), &orlop_plugin::PluginError>) {}

    fn admits(&self) -> bool {
        true
    }

    fn refuses(&self, write: &[u8]) -> Option<String> {
        let rejected = || results::check_target(&serde_json::from_slice(write).ok()?).err();
        access::refused_write(&self.permissions, write).or_else(|| rejected().map(|error| error.to_string()))
    }

    fn remembers(&self) -> bool {
        self.call_mode == CallMode::Cached
    }
}

fn open(
    runtime: &Runtime,
    compiled: &Compiled,
    options: PluginOptions,
    call_mode: CallMode,
) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
    let plugin = runtime.link(compiled, options).map_err(|e| convert_error(&e))?;
    let permissions = access::grants(&compiled.manifest().permissions);
    Ok(WasmPlugin::new(plugin, true, Box::new(Unsupervised { permissions, call_mode }))?.boxed())
}

/// Validates a configuration in the same way as when a revision is staged.
fn check_config(manifest: &Manifest, config: &Value) -> Result<(), ConfigRejection> {
    let nothing = Value::Object(Map::new());
    let config = if config.is_null() { &nothing } else { config };
    let Some(fields) = config.as_object() else { return Err(ConfigRejection::NotAnObject) };
    // Scheduler plugins may get all of their configuration from the profile.
    if fields.is_empty() && manifest.kind == Kind::Scheduler {
        return Ok(());
    }
    orlop_config_schema::check(manifest.config_schema.as_ref(), config).map_err(|error| match error {
        ConfigError::Config { .. } => ConfigRejection::Invalid(error),
        _ => ConfigRejection::Schema(error),
    })?;
    settings::check_config(manifest, config.to_string().as_bytes()).map_err(ConfigRejection::Exemptions)
}

/// Rejects unknown fields. The API server drops them, so no plugin would ever see them.
fn check_object(api_version: &str, resource: &str, object: &Value) -> Result<(), NameError> {
    match vocabulary::resource(api_version, resource)? {
        Known::Type(id) => vocabulary::fields(id, object),
        Known::Foreign => Ok(()),
    }
}

/// Runs the checks of an applied plan that depend only on the plugin.
fn check_plan(manifest: &Manifest, answer: &Value) -> Result<(), PlanRejection> {
    let response = Response::parse(answer.to_string().as_bytes(), 1).map_err(|failure| match failure {
        PluginFailure::Invalid(message) => PlanRejection::Invalid(message),
        other => PlanRejection::Invalid(other.to_string()),
    })?;

    let invalid = |error: &dyn std::error::Error| PlanRejection::Invalid(error.to_string());
    if manifest.controller.is_some() {
        let declaration = sections::declaration(manifest).map_err(|error| invalid(&error))?;
        response
            .plans
            .iter()
            .try_for_each(|plan| plan.check(&declaration))
            .map_err(|error| invalid(&error))?;
    }

    let asked = access::grants(&manifest.permissions);
    let unrequested = |write: &PlannedWrite| {
        let may_create = write.is_apply && write.subresource.is_empty();
        let create = may_create.then(|| Write { op: Op::Create, ..write.write.clone() });
        create.iter().chain([&write.write]).find_map(|write| access::unrequested_write(&asked, write))
    };
    let writes = response.plans.iter().flat_map(|plan| &plan.writes).enumerate();
    let mut unasked = writes.filter_map(|(i, write)| Some((i, unrequested(write)?)));
    match unasked.next() {
        Some((i, message)) => Err(PlanRejection::Refused(format!("writes[{i}]: {message}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::Bench;
    use crate::golden::{self, Golden};
    use crate::workbench::Workbench;
    use orlop_plugin::scheduler::{bind, prepared};
    use orlop_plugin_fixtures::rule::{FAILURE, Rule};
    use orlop_plugin_fixtures::scheduler::{self as fixture, OPTIONAL, list, parts, words};
    use orlop_scheduler::framework::Delta;
    use serde_json::json;

    /// Creates a golden test with this input.
    fn golden(input: &Value) -> Vec<Golden> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("input.json"), input.to_string()).unwrap();
        golden::load(directory.path()).unwrap()
    }

    fn manifest(more: Value) -> Manifest {
        let mut manifest = json!({
            "manifestVersion": 1, "name": "m", "kind": "controller", "world": "orlop:controller/controller@1.0.0",
            "controller": { "name": "m", "watches": [] },
        });
        for (name, value) in more.as_object().unwrap() {
            manifest[name] = value.clone();
        }
        Manifest::parse(manifest.to_string().as_bytes()).unwrap()
    }

    /// Returns the output of a golden test with two pods.
    fn test_rule(rule: Rule) -> Value {
        let named = |names: &[&str]| -> Value {
            names.iter().map(|it| json!({ "metadata": { "name": it } })).collect()
        };
        let tests = golden(&json!({ "nodes": named(&["a", "b", "c"]), "pods": named(&["b", "a"]) }));

        let workbench = Workbench::deterministic(HOST, None).unwrap();
        tests[0].run(&workbench, &workbench.load(&rule.build()).unwrap()).unwrap()
    }

    #[test]
    fn a_golden_test_shows_the_failure_of_a_rule_for_one_node() {
        let scores = [0.5, f64::NAN, 0.1];
        let output = test_rule(Rule { hooks: &["score"], normalize: "reverse", scores, ..Rule::default() });

        assert_eq!(output["pods"][0]["fits"], json!({ "a": 0, "b": 0, "c": 80 }));
        assert_eq!(golden::unexpected_failures(&output, None)[0].message, format!("rule failed: {FAILURE}"));
    }

    #[test]
    fn a_golden_test_provides_the_name_on_demand() {
        let output = test_rule(Rule { reads_name: true, ..Rule::default() });

        assert_eq!(output["pods"][0]["fits"], json!({ "b": true }));
        assert_eq!(output["pods"][1]["fits"], json!({ "a": true }));
    }

    #[test]
    fn configurations_are_checked_as_in_a_cluster() {
        let check_config = |manifest: &Manifest, config: &Value| {
            check_config(manifest, config).map_err(|error| orlop_apimachinery::ErrorChain(&error).to_string())
        };
        let schema = json!({ "type": "object", "required": ["limit"], "properties": { "limit": { "type": "integer" } } });
        let strict = manifest(json!({ "configSchema": schema }));
        assert_eq!(check_config(&strict, &json!({ "limit": 1 })), Ok(()));
        assert!(
            check_config(&strict, &Value::Null).unwrap_err().contains("limit"),
            "a configuration is required"
        );
        assert!(
            check_config(&strict, &json!({ "limit": "1" })).unwrap_err().starts_with("spec.config: limit: ")
        );
        assert!(check_config(&strict, &json!([])).unwrap_err().contains("must be an object"));
        let none = manifest(json!({}));
        assert_eq!(check_config(&none, &Value::Null), Ok(()));
        assert!(check_config(&none, &json!({ "a": 1 })).unwrap_err().contains("takes no configuration"));
        let scheduler = manifest(json!({
            "kind": "scheduler", "world": "orlop:scheduler/scheduler@2.0.0", "scheduler": { "hooks": ["filter"] },
            "configSchema": schema, "controller": null,
        }));
        assert_eq!(check_config(&scheduler, &json!({})), Ok(()), "all of it may come from the profile");
        assert!(check_config(&scheduler, &json!({ "limit": "1" })).is_err());
    }

    #[test]
    fn plans_are_checked_as_in_a_cluster() {
        let asks = [json!({ "apiGroups": [""], "resources": ["pods", "pods/status"], "verbs": ["patch"] })];
        let manifest = manifest(json!({ "permissions": asks }));
        let check = |write: Value| check_plan(&manifest, &json!({ "plans": [{ "writes": [write] }] }));
        let patch = json!({ "op": "patch", "apiVersion": "v1", "resource": "pods", "name": "p", "body": {} });
        assert_eq!(check(patch.clone()), Ok(()));
        assert_eq!(check(json!({ "op": "event", "event": {} })), Ok(()), "events take no permission");
        let with = |field: &str, value: &str| {
            let mut write = patch.clone();
            write[field] = value.into();
            check(write)
        };
        assert_eq!(with("subresource", "status"), Ok(()));
        for (field, value, words) in [
            ("op", "delete", "writes[0]: the plugin tried to delete pods of API group \"\""),
            ("resource", "secrets", "patch secrets"),
            ("apiVersion", "apps/v1", "API group \"apps\""),
            ("subresource", "resize", "pods/resize"),
        ] {
            let Err(PlanRejection::Refused(message)) = with(field, value) else { panic!("{field}: {value}") };
            assert!(message.contains(words), "{message}");
        }
        let Err(PlanRejection::Invalid(message)) = with("op", "replace") else {
            panic!("there is no replace")
        };
        assert!(message.contains("replace"), "{message}");
        let two = check_plan(&manifest, &json!({ "plans": [{}, {}] }));
        assert_eq!(two, Err(PlanRejection::Invalid("2 plans for 1 keys".to_owned())));
    }

    #[test]
    fn unknown_fields_of_a_plan_and_its_writes_fail_a_test() {
        let workbench = Workbench::deterministic(HOST, None).unwrap();
        let asks = [json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"] })];
        let manifest = manifest(json!({ "permissions": asks }));
        let check = |plan: Value| workbench.check_plan(&manifest, &json!({ "plans": [plan] }));

        let rejection = check(json!({ "writes": null, "requeueAfter": 5 }));
        assert!(
            matches!(rejection, Err(PlanRejection::Invalid(message)) if message.contains("`requeueAfter`"))
        );

        for (field, value) in [("ticket", json!(7)), ("body", json!({ "ticket": 7 }))] {
            let mut write =
                json!({ "op": "patch", "apiVersion": "v1", "resource": "nodes", "name": "n", "body": {} });
            write[field] = value;
            assert_eq!(check(json!({ "writes": [write] })), Ok(()));
            assert!(workbench.take_ignored().first().unwrap().contains("`ticket`"), "{field}");
        }
        assert!(workbench.take_ignored().is_empty());
    }

    #[test]
    fn writes_of_scheduler_plugins_are_checked_as_in_a_cluster() {
        let write = json!({ "op": "create", "apiVersion": "v1", "resource": "configmaps", "namespace": "default",
            "body": { "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "generateName": "placed-" } } });
        let text = write.to_string();
        // The lists are laid out 1,024 bytes apart.
        let one = |at: u32| words(&[at, u32::try_from(text.len()).unwrap()]);
        let pre_bind = parts(&[0, 0], &[(0, &[]), (1, &one(10_240)), (text.len(), text.as_bytes())]);
        let binds = parts(&[bind::WRITES], &[(1, &one(9_216)), (text.len(), text.as_bytes())]);
        let input = json!({ "nodes": [{ "metadata": { "name": "a" } }], "place": true,
            "pods": [{ "metadata": { "name": "p" } }] });
        let workbench = Workbench::deterministic(HOST, None).unwrap();
        for (hook, field, body) in [
            ("pre-bind", "preBind", ("placing.pre-bind", &*pre_bind)),
            ("bind", "bind", ("placing.bind", &*binds)),
        ] {
            let run = |resource: &str| {
                let asks = json!([{ "apiGroups": [""], "resources": [resource], "verbs": ["create"] }]);
                let manifest = fixture::manifest(&format!("{{\"hooks\": [\"{hook}\"]}}"))
                    .replace("\"limits\"", &format!("\"permissions\": {asks}, \"limits\""));
                let plugin = workbench.load(&fixture::build(&manifest, &OPTIONAL, &[body])).unwrap();
                let out = golden(&input)[0].run(&workbench, &plugin).unwrap();
                out["pods"][0]["placing"][field].clone()
            };
            assert_eq!(run("configmaps")["writes"], json!([write]), "{hook}");
            let refused = json!({ "reason": "Refused", "message": "the plugin tried to create configmaps of API group \"\", \
                which its manifest does not request in permissions" });
            assert_eq!(run("secrets"), json!({ "failure": refused }), "{hook}");
        }
    }

    /// A plugin that skips every pod before 2026.
    fn skips_until_2026(workbench: &Workbench) -> Compiled {
        let skips = parts(&[0, prepared::SKIP_FILTER | prepared::SKIP_SCORE], &[(0, &[])]);
        let prepare = fixture::until(1_767_225_600, &skips, &parts(&[0, 0], &[(0, &[])]));
        let bodies = [("plugin.prepare", &*prepare), ("plugin.filter", &*list(1, &[1, 0, 0, 0, 0, 0, 0, 0]))];
        let manifest = fixture::manifest(r#"{"hooks": ["filter"]}"#);
        workbench.load(&fixture::build(&manifest, &OPTIONAL, &bodies)).unwrap()
    }

    #[test]
    fn a_golden_test_sets_the_time_of_a_scheduler_plugin() {
        let workbench = Workbench::deterministic(HOST, None).unwrap();
        let plugin = skips_until_2026(&workbench);
        let is_skipped = |mut input: Value| {
            input["nodes"] = json!([{ "metadata": { "name": "a" } }]);
            input["pods"] = json!([{ "metadata": { "name": "p" } }]);
            let out = golden(&input)[0].run(&workbench, &plugin);
            let out = out.map_err(|error| orlop_apimachinery::ErrorChain(&error).to_string())?;
            Ok::<_, String>(out["pods"][0].get("skips").is_some())
        };

        assert_eq!(is_skipped(json!({})), Ok(true));
        assert_eq!(is_skipped(json!({ "now": "2025-12-31T23:59:59Z" })), Ok(true));
        assert_eq!(is_skipped(json!({ "now": "2026-01-01T00:00:00Z" })), Ok(false));
        assert!(is_skipped(json!({ "now": "noon" })).unwrap_err().contains("a time, such as"));
    }

    #[test]
    fn a_replay_sets_the_recorded_time() {
        use orlop_plugin_set::record::{Call, Entry};

        let workbench = Workbench::deterministic(HOST, None).unwrap();
        let plugin = skips_until_2026(&workbench);
        let call = Call::Prepare { class: 1, pod: "{}".to_owned() };
        let mut guest = workbench.open(&plugin, &Value::Null).unwrap();
        guest.set_time(Some(1_767_225_600_000));
        let outcome = guest.perform(&call);

        let is_same = |now| {
            let opened = Entry::Opened { instance: 0, digest: String::new(), config: json!({}) };
            let called =
                Entry::Called { instance: 0, call: call.clone(), outcome: outcome.clone(), seed: None, now };
            crate::replay::replay(&workbench, &plugin, [opened, called].into_iter().map(Ok))
                .unwrap()
                .is_same()
        };
        assert!(is_same(Some(1_767_225_600_000)) && !is_same(None));
    }

    #[test]
    fn calls_that_a_cluster_would_cache_are_still_measured() {
        let skips = parts(&[0, prepared::SKIP_FILTER | prepared::SKIP_SCORE], &[(0, &[])]);
        let bodies = [("plugin.prepare", &*skips), ("plugin.filter", &*list(0, &[]))];
        let wasm = fixture::build(&fixture::manifest(r#"{"hooks": ["filter"]}"#), &OPTIONAL, &bodies);
        let tests = golden(&json!({ "pods": [{ "metadata": { "name": "p" } }] }));
        let report =
            Bench { wasm: &wasm, tests: &tests, nodes: 4, jobs: 1, host: HOST, cache: None }.run().unwrap();
        assert!(report.hooks["prepare"].fuel > 0.0, "{report:?}");

        // In a cluster and in golden tests, the cached result is used.
        let workbench = Workbench::deterministic(HOST, None).unwrap();
        let compiled = workbench.load(&wasm).unwrap();
        for (call_mode, is_called) in [(CallMode::Cached, false), (CallMode::Uncached, true)] {
            let mut plugin = workbench.open_scheduler(&compiled, &Value::Null, call_mode).unwrap();
            plugin.sync(&Delta { full: true, slots: 4, ..Delta::default() }).unwrap();
            plugin.prepare(1, b"{}").unwrap();
            workbench.take_fuel();
            let again = plugin.prepare(2, b"{}").unwrap();
            assert!(again.skip_filter && again.skip_score);
            assert_eq!(workbench.take_fuel() > 0, is_called, "{call_mode:?}");
        }
    }
}
