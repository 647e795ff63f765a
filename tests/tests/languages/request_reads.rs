//! What TypeScript policies report about their reads and their state, and the settings that they declare.

use anyhow::{Context, Result, bail, ensure};
use orlop_plugin::admission::{AdmissionWorld, Report, Request, RequestReads, operation};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::{ModuleParts, PluginOptions, Runtime, RuntimeOptions, SOURCE_SECTION, Slot, manifest};
use orlop_plugin_fixtures::section;
use orlop_tests::author::{Project, edit, plugin_cache};
use orlop_tests::{binary, capture};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;

const CASES: &str = include_str!("../../../plugins/sdk/conformance/typescript/reads.yaml");
const HEAD: &str = r#"import { kinds, Plugin, schema } from "orlop";
const plugin = new Plugin({ config: { teams: schema.array(schema.string()).default(["a"]) } });"#;
const MODULE: &str = "target/orlop/owner.wasm";

#[derive(Deserialize)]
struct Cases {
    pod: Value,
    cases: Vec<Case>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    code: String,
    reads: Vec<String>,
    patch: Value,
    stateful: Option<String>,
}

/// Replaces the program of a module, which is much faster than a build.
fn with_code(module: &[u8], code: &str) -> Result<Vec<u8>> {
    let text = format!("{HEAD}\n{code}export default plugin;");
    let source = format!("orlop:files/1\n{}\n", json!({"main": "plugin.ts", "files": {"plugin.ts": text}}));

    let mut replaced = ModuleParts::split(module)?.code.to_vec();
    section(&mut replaced, SOURCE_SECTION, source.as_bytes());
    section(&mut replaced, manifest::SECTION, &serde_json::to_vec(&orlop_plugin::inspect(module)?.manifest)?);
    Ok(replaced)
}

fn creation(pod: &Value) -> Request {
    Request {
        operation: operation::CREATE,
        group: String::new(),
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        subresource: String::new(),
        kind: "Pod".to_owned(),
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        dry_run: false,
        object: pod.to_string().into_bytes(),
        old_object: Vec::new(),
        context: Vec::new(),
        attributes: b"{}".to_vec(),
        seed: 1,
    }
}

fn check(runtime: &Runtime, module: &[u8], request: &Request, case: &Case) -> Result<()> {
    let compiled = runtime.compile(&with_code(module, &case.code)?)?;
    let plugin =
        runtime.link::<AdmissionWorld>(&compiled, PluginOptions::from_manifest(compiled.manifest()))?;
    let mut slot = Slot::new(Arc::new(plugin));
    let paths: Vec<Vec<_>> =
        case.reads.iter().map(|path| path.split('.').map(str::to_owned).collect()).collect();

    // The second call reports the same paths as unchanged.
    for _ in 0..2 {
        let traced = slot.trace(Phase::Mutate, request, None)?;
        match (&traced.report, &case.stateful) {
            (Report::Read(reads), None) if **reads == RequestReads::new(&paths) => {}
            (Report::Stateful(reason), Some(expected)) if reason.contains(expected) => {}
            (report, _) => bail!("unexpected report: {report:?}"),
        }

        let patch = traced.verdict.to_recorded()["patch"].take();
        ensure!(patch == case.patch, "unexpected patch: {patch}");
    }
    Ok(())
}

#[test]
fn typescript_policies_report_their_reads_or_their_state() -> Result<()> {
    let project = Project::new("owner", "admission", "typescript")?;
    project.plugin(&["build"])?;
    let module = fs::read(project.path(MODULE))?;

    let compiler = Some(vec![binary()?.into(), "compile-plugin".into()]);
    let runtime =
        Runtime::new(&RuntimeOptions { cache: Some(plugin_cache()?), compiler, ..Default::default() })?;
    let Cases { pod, cases } = serde_json::from_value(orlop_yaml::from_str(CASES)?)?;
    for case in cases {
        check(&runtime, &module, &creation(&pod), &case).with_context(|| case.code.clone())?;
    }
    Ok(())
}

#[test]
fn a_typescript_policy_declares_its_settings() -> Result<()> {
    let project = Project::new("owner", "admission", "typescript")?;
    let source = project.path("plugin.ts");
    let declare = |handler: &str| {
        let options = r#"{ mode: "warn", exemptNamespaces: ["kube-*"], objectSelector: { app: "web" } }"#;
        let plugin =
            format!("const plugin = new Plugin({options});\nplugin.{handler};\nexport default plugin;");
        fs::write(&source, format!("import {{ kinds, Plugin }} from 'orlop';\n{plugin}"))
    };
    let build = || capture(project.command("orlop")?.args(["plugin", "build"]));

    declare("validate(kinds.Pod, () => {})")?;
    project.plugin(&["build"])?;
    let manifest = json!(orlop_plugin::inspect(&fs::read(project.path(MODULE))?)?.manifest);
    let policy = &manifest["admission"]["policy"];
    ensure!(policy["mode"] == "Warn" && policy["exemptNamespaces"] == json!(["kube-*"]), "{policy}");
    ensure!(policy["objectSelector"] == "app=web", "{policy}");

    edit(&source, "warn", "audit")?;
    let built = build()?;
    ensure!(!built.success && built.stderr.contains("`mode` must be one of"), "{built:?}");

    declare("filter(() => {})")?;
    let built = build()?;
    ensure!(!built.success && built.stderr.contains("`mode` is only for"), "{built:?}");
    Ok(())
}
