use crate::bench::Bench;
use crate::golden::{Golden, GoldenError, decision_errors, shorten_errors};
use crate::host::HOST;
use crate::replay::replay;
use crate::workbench::Workbench;
use orlop_apimachinery::ErrorChain;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_plugin_fixtures::{controller, interpreter};
use orlop_plugin_set::record::{Call, Entry, Outcome};
use serde_json::{Value, json};

const CONTROLLER: &str = "
manifestVersion: 1
name: records
kind: controller
world: orlop:handler/controller@1.0.0
metrics: [{name: calls, type: counter, labels: [a]}]
queries:
  endpoints: [dns]
  reads: [{apiVersion: v1, resource: services, indexes: ['spec.ports[].port']}]
permissions:
  - {apiGroups: [''], resources: [services], verbs: [create, patch, delete]}
  - {apiGroups: [''], resources: [secrets], verbs: [patch]}
  - {apiGroups: [example.org], resources: [records, records/status], verbs: [patch]}
controller:
  name: records
  primaries: [{apiVersion: example.org/v1, resource: records, kind: Record, labelSelector: '!skip'}]
  owns: [{apiVersion: v1, resource: services, kind: Service}, {apiVersion: v1, resource: secrets, kind: Secret}]
customResourceDefinitions:
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: records.example.org}
    spec:
      group: example.org
      scope: Namespaced
      names: {kind: Record, plural: records}
      versions:
        - name: v1
          served: true
          storage: true
          subresources: {status: {}}
          schema:
            openAPIV3Schema:
              type: object
              properties:
                spec: {type: object, required: [zone], properties: {zone: {type: string}, ttl: {type: integer, default: 60}}}
                status: {type: object, properties: {serial: {type: integer, minimum: 1}}}
";
const ADMISSION: &str = "
manifestVersion: 1
name: digests
kind: admission
world: orlop:admission/admission@2.0.0
queries: {images: true, endpoints: [dns]}
admission: {phases: [mutate], rules: [{operations: [CREATE], apiGroups: [''], resources: [pods]}]}
";
const RECORD: &str = "requests:
  - object: {apiVersion: example.org/v1, kind: Record, metadata: {name: web, namespace: shop}, spec: {}}
";
const POD: &str = "requests:
  - operation: CREATE
    resource: pods
    object: {apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: main}]}}
";

fn yaml(text: &str) -> Value {
    orlop_yaml::from_slice(text.as_bytes()).unwrap()
}

fn golden(input: &str) -> Golden {
    Golden { path: "input.yaml".into(), input: yaml(input) }
}

/// Returns a handler with this script, or an admission plugin that responds with these verdicts in turn.
fn module(manifest: &str, responses: &[&str]) -> Vec<u8> {
    if manifest == CONTROLLER {
        return controller::handler(&yaml(manifest).to_string(), &yaml(responses[0]));
    }

    let lines: Vec<_> = [&[manifest], responses].concat().iter().map(|text| yaml(text).to_string()).collect();
    interpreter::module(&lines.join("\n"), "")
}

#[derive(Debug)]
struct Run {
    /// The output for the first request.
    result: Value,
    /// A handler's request with its steps, or an admission plugin's last attributes.
    received: Value,
}

fn run(manifest: &str, responses: &[&str], input: &str) -> Result<Run, GoldenError> {
    let workbench = Workbench::deterministic(HOST, Some(orlop_plugin_fixtures::compiled())).unwrap();
    let plugin = workbench.load(&module(manifest, responses)).unwrap();
    let mut decisions = Vec::new();
    let mut output = golden(input).play(&workbench, &plugin, &mut decisions)?;
    assert_eq!(workbench.take_ignored().first(), None);

    let received = match decisions.concat().pop() {
        Some(Call::Reconcile { request }) => request,
        _ => workbench.take_log().pop().unwrap_or_default(),
    };
    let received = serde_json::from_str(received.trim_start_matches("info: ")).unwrap_or_default();
    Ok(Run { result: output["requests"][0].take(), received })
}

#[test]
fn reads_are_answered_from_the_objects_of_the_request_and_the_input() {
    let objects =
        "    objects: {v1/services: [{metadata: {name: b, namespace: shop}, spec: {ports: [{port: 80}]}}]}
objects:
  - {apiVersion: v1, kind: Service, metadata: {name: b, namespace: shop}}
  - {apiVersion: v1, kind: Service, metadata: {name: a, namespace: shop, labels: {app: a}}}
  - {apiVersion: v1, kind: Service, metadata: {name: c, namespace: other}, spec: {ports: [{port: 80}]}}";
    let script = "children: []
steps:
  - get: {apiVersion: v1, resource: services, namespace: shop, name: b}
  - get: {apiVersion: v1, resource: services, namespace: shop, name: c}
  - list: {apiVersion: v1, resource: services, namespace: shop}
  - list: {apiVersion: v1, resource: services, labelSelector: app=a}
  - list: {apiVersion: v1, resource: services, index: {path: 'spec.ports[].port', value: '80'}}
  - list: {apiVersion: v1, resource: services, index: {path: spec.type, value: NodePort}}
  - list: {apiVersion: v1, resource: pods}
  - https: {endpoint: other, method: GET}
  - image: {reference: web}
  - count: {metric: calls, label: call}";
    let run = run(CONTROLLER, &[script], &format!("{RECORD}{objects}")).unwrap();
    assert_eq!(run.result["plan"], yaml("children: []"));
    assert_eq!(run.result["metrics"][0], yaml("{name: calls, labels: {a: call}, value: 1}"));

    let item = &run.received["items"][0];
    assert_eq!(
        item["key"],
        yaml("{apiVersion: example.org/v1, resource: records, namespace: shop, name: web}")
    );
    assert_eq!(item["object"]["spec"]["ttl"], 60);

    let replies: Vec<_> = items(&run.received, "/steps").map(|step| &step["reply"]).collect();
    let objects =
        |i: usize| items(replies[i], "/objects").map(|json| yaml(text(json, ""))).collect::<Vec<_>>();
    let names = |i: usize| objects(i).iter().map(|it| text(it, "/metadata/name")).collect::<String>();
    assert_eq!(objects(0)[0]["kind"], "Service");
    assert_eq!(*replies[1], yaml("objects: []"));
    assert_eq!([2, 3, 4].map(names), ["ab", "a", "cb"]);
    assert!(replies[5..9].iter().all(|reply| text(reply, "/failed").contains("not declared")), "{replies:?}");
}

#[test]
fn equal_requests_get_the_responses_in_order() {
    let post = "{https: {endpoint: dns, method: POST, url: /zones, body: '{}'}}";
    let script = format!("steps: [{post}, {post}, {post}]");
    let input = format!(
        "{RECORD}https: [{{method: POST, url: /zones, error: down}}, {{method: POST, url: /zones, json: {{}}}}]"
    );
    let found = run(CONTROLLER, &[&script], &input).unwrap();

    let answers: Vec<_> = items(&found.received, "/steps").map(|step| &step["reply"]).collect();
    assert_eq!(answers[0]["failed"], "down");
    assert_eq!(
        answers[1]["result"],
        yaml("{status: 200, headers: {content-type: application/json}, body: e30=}")
    );
    assert_eq!(answers[2], answers[1]);
    assert_eq!(found.result["sent"][2], yaml("{endpoint: dns, method: POST, url: /zones, json: {}}"));

    let error = ErrorChain(&run(CONTROLLER, &[&script], RECORD).unwrap_err()).to_string();
    assert!(
        error.contains("requests[0]: the plugin requested `POST /zones` from the endpoint dns"),
        "{error}"
    );
}

#[test]
fn a_plan_fails_if_a_cluster_would_reject_it() {
    let service = |port| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: a}}, spec: {{ports: [{{port: {port}}}]}}}}"
        )
    };
    let write = |op, port| {
        format!(
            "steps: [{{write: {{verb: {op}, apiVersion: v1, resource: services, namespace: shop, name: a, body: {}}}}}]",
            service(port)
        )
    };
    let patch = |ttl| {
        format!(
            "steps: [{{write: {{verb: merge-patch, apiVersion: example.org/v1, resource: records, namespace: shop, name: web, body: {{spec: {{ttl: {ttl}}}}}}}}}]"
        )
    };

    for (plan, expected) in [
        (&*format!("{{children: [{}], status: {{serial: 1}}, {}}}", service(80), write("apply", 80)), ""),
        (&format!("children: [{}]", service(70_000)), "children[0]: Service \"a\" is invalid"),
        (&format!("children: [{0}, {0}]", service(80)), "children[1]"),
        ("children: [{apiVersion: v1, kind: Pod, metadata: {name: a}}]", "not in `owns`"),
        ("children: [{apiVersion: v1, kind: Secret, metadata: {name: a}}]", "tried to create secrets"),
        (
            "steps: [{write: {verb: apply, apiVersion: v1, resource: secrets, namespace: a, name: a, body: {}}}]",
            "tried to create secrets",
        ),
        (&write("create", 70_000), "spec.ports[0].port"),
        (&write("apply", 70_000), "spec.ports[0].port"),
        (&patch("5"), ""),
        (&patch("long"), "spec.ttl"),
        ("status: {serial: 0}", "status.serial"),
        ("conditions: [{type: Ready, status: 'True'}]", "unknown field \"status.conditions\""),
    ] {
        let result = run(CONTROLLER, &[plan], RECORD).unwrap().result;
        let message = text(&result, "/failure/message");
        assert!(message.contains(expected) && message.is_empty() == expected.is_empty(), "{plan}: {result}");
    }
}

#[test]
fn a_write_is_rejected_if_a_custom_resource_would_drop_a_field() {
    let target = "apiVersion: example.org/v1, resource: records, namespace: shop";
    for (write, field) in [
        ("verb: create, body: {metadata: {name: b}, spec: {zone: a}, status: {serial: 1}}", "`status`"),
        (
            "verb: merge-patch, name: web, subresource: status, body: {metadata: {labels: {a: b}}}",
            "`metadata.labels`",
        ),
    ] {
        let script = format!("steps: [{{write: {{{target}, {write}}}}}]");
        let received = run(CONTROLLER, &[&script], RECORD).unwrap().received;
        assert!(text(&received, "/steps/0/reply/rejected/message").contains(field), "{received}");
    }
}

#[test]
fn an_admission_plugin_cannot_ask_without_end() {
    let asking = format!("queries: [{}]", ["{list: {apiVersion: v1, resource: pods}}"; 200].join(","));
    let result = run(ADMISSION, &[&asking], POD).unwrap().result;
    assert!(text(&result, "/failure/message").contains("more than 256 queries"), "{result}");
}

#[test]
fn an_input_that_would_test_nothing_is_reported() {
    for (input, expected) in [
        (RECORD.replace("kind: Record", "kind: Zone"), "Zone is not in the manifest's `primaries`"),
        (RECORD.replace("spec: {}", "spec: {tll: 1}"), "unknown field \"spec.tll\""),
        (format!("{RECORD}    finalizing: true"), "the manifest has no `finalizer`"),
        (format!("{RECORD}https: [{{status: '500'}}]"), "https[0].status must be an HTTP status code"),
        (format!("{RECORD}objects: [7]"), "objects[0].apiVersion is missing"),
    ] {
        let error = ErrorChain(&run(CONTROLLER, &["{}"], &input).unwrap_err()).to_string();
        assert!(error.contains(expected), "{error}");
    }

    let unselected = RECORD.replace("name: web", "name: web, labels: {skip: it}");
    assert_eq!(run(CONTROLLER, &["{}"], &unselected).unwrap().result["asked"], false);
}

#[test]
fn a_mutation_is_shown_without_defaults_and_fails_only_for_its_own_errors() {
    let insert =
        |name: &str| format!("[{{op: add, path: /spec/containers/0, value: {{name: {name}, image: a}}}}]");
    let result = run(ADMISSION, &[&insert("proxy")], POD).unwrap().result;
    assert_eq!(result["object"]["spec"], yaml("containers: [{name: proxy, image: a}, {name: main}]"));
    assert_eq!(result.get("failure").or(result.get("patch")), None);

    let result = run(ADMISSION, &[&insert("Proxy")], POD).unwrap().result;
    assert!(text(&result, "/failure/message").contains("spec.containers[0].name"), "{result}");
}

#[test]
fn a_dry_run_sends_nothing_and_an_expected_error_may_be_a_part_of_the_actual_one() {
    let asking =
        "queries: [{image: {reference: a, publicKeys: [key]}}, {https: {endpoint: dns, method: PUT}}]";
    let input = format!("{POD}    dryRun: true\nimages: {{a: {{digest: d}}}}\nnow: 7");
    let run = run(ADMISSION, &[asking, "error: no answer at plugin.py:3"], &input).unwrap();
    assert_eq!(run.received["now"], 7);
    assert_eq!(run.received["answers"][0]["result"], yaml("{digest: d, verified: false}"));
    assert_eq!(run.received["answers"][1]["error"], "a dry run cannot send a PUT request");

    for (part, matches) in [("no answer", true), ("other", false), ("", false)] {
        let mut output = json!({ "requests": [run.result] });
        let expected = json!({ "requests": [{ "title": "CREATE pods/web", "error": part }] });
        shorten_errors(&mut output, &expected);
        assert_eq!(output == expected, matches, "{output}");
        assert_eq!(decision_errors(&output).count(), 1);
    }
}

#[test]
fn steps_are_measured_and_replayed() {
    let wasm =
        module(CONTROLLER, &["{steps: [{list: {apiVersion: v1, resource: services}}], status: {serial: 1}}"]);
    let tests = [golden(RECORD)];
    let report =
        Bench { wasm: &wasm, tests: &tests, nodes: 1, jobs: 1, host: HOST, cache: None }.run().unwrap();
    assert_eq!(Vec::from_iter(report.hooks.keys()), ["reconcile"]);

    let workbench = Workbench::deterministic(HOST, None).unwrap();
    let plugin = workbench.load(&wasm).unwrap();
    let call = tests[0].decisions(&workbench, &plugin).unwrap().remove(0).remove(0);
    let plan = yaml("{writes: [], conditions: [], status: {serial: 1}, afterMilliseconds: null}");
    let outcome = Outcome::Answer(json!({ "plans": [plan] }));
    let entries = [
        Entry::Opened { instance: 1, digest: String::new(), config: Value::Null },
        Entry::Called { instance: 1, call, outcome, seed: None, now: None },
    ];
    let replayed = replay(&workbench, &plugin, entries.into_iter().map(Ok)).unwrap();
    assert!(replayed.is_same() && replayed.calls() == 1, "{replayed:?}");
}
