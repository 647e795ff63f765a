//! Grows each list and map that a tenant can write to the API's limit, and checks that a neighbour's pod is still bound.

mod objects;

use anyhow::{Context, Result, bail, ensure};
use objects::{Samples, Target};
use orlop_apimachinery::json::{items, text};
use orlop_tests::api::node_without_agent;
use orlop_tests::{Cluster, eventually};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::env;

/// The number of random fields in the main tier.
const SAMPLE: usize = 3;
/// The main tier also has this one.
const ANTI_AFFINITY: &str =
    "Pod.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution";
/// A little less than the store accepts.
const MAX_BYTES: usize = 2_000_000;
/// A node without an agent, so that no container is started.
const NODE: &str = "simulated";

struct Api {
    runtime: tokio::runtime::Runtime,
    client: kube::Client,
}

impl Api {
    fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let format = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(path).header("Content-Type", format);
        let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? };
        Ok(self.runtime.block_on(self.client.request(request.body(body)?))?)
    }

    fn delete(&self, collection: &str, object: &Value) -> Result<()> {
        let path = format!("{collection}/{}", text(&object["metadata"]["name"]));
        if items(&object["metadata"]["finalizers"]).count() > 1 {
            self.send("PATCH", &path, &json!({"metadata": {"finalizers": null}}))?;
        }
        self.send("DELETE", &path, &json!({"gracePeriodSeconds": 0})).map(drop)
    }
}

#[test]
fn no_list_or_map_of_a_tenant_blocks_a_neighbours_pod() -> Result<()> {
    let cluster = Cluster::dev(&["--nodes=1"])?;
    let runtime = tokio::runtime::Runtime::new()?;
    let api = Api { client: runtime.block_on(orlop_tests::api::client(&cluster))?, runtime };
    let samples = Samples::load()?;
    for namespace in ["tenant", "neighbour"] {
        cluster.kubectl(&["create", "namespace", namespace])?;
        cluster.wait_for(&["-n", namespace, "serviceaccount/default"], "{.metadata.name}", "default")?;
    }
    let resources = json!({"cpu": "8", "memory": "8Gi", "pods": "110"});
    let node = node_without_agent(NODE, &json!({"kubernetes.io/hostname": NODE}), &resources);
    api.send("POST", "/api/v1/nodes", &node)?;

    let seed = env::var("ORLOP_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let prefix = env::var("ORLOP_GROW").ok();
    let mut targets = writable_fields(&api, &samples)?;
    targets.shuffle(&mut StdRng::seed_from_u64(seed));
    targets.retain(|target| prefix.as_ref().is_none_or(|prefix| target.to_string().starts_with(prefix)));

    // Each field of a pod spec is grown in the template of only one type, which the seed chooses.
    let mut in_templates = HashSet::new();
    targets.retain(|target| {
        let names =
            target.in_template().map(|fields| Vec::from_iter(fields.iter().map(|it| it.name.to_string())));
        names.is_none_or(|names| in_templates.insert(names))
    });
    check_samples(&api, &samples, &targets)?;

    if prefix.is_none() {
        targets.sort_by_key(|target| target.to_string() != ANTI_AFFINITY);
        targets.truncate(1 + SAMPLE);
    }
    ensure!(!targets.is_empty(), "no field is selected");

    for target in &targets {
        check_neighbour(&api, &samples, target)
            .with_context(|| format!("{target}, seed {seed}\n{}", cluster.log_tail()))?;
    }
    Ok(())
}

/// Returns the lists and maps of the types that the role `admin` can create.
fn writable_fields(api: &Api, samples: &Samples) -> Result<Vec<Target>> {
    let roles = api.send("GET", "/apis/rbac.authorization.k8s.io/v1/clusterroles", &Value::Null)?;
    let is_aggregated = |role: &&Value| {
        let labels = &role["metadata"]["labels"];
        ["admin", "edit"]
            .iter()
            .any(|to| labels[format!("rbac.authorization.k8s.io/aggregate-to-{to}")] == "true")
    };
    let rules: Vec<_> =
        items(&roles["items"]).filter(is_aggregated).flat_map(|role| items(&role["rules"])).collect();

    let rows = orlop_registry::built_in().filter(|row| {
        let wanted = [("verbs", "create"), ("apiGroups", &*row.gvr.group), ("resources", &*row.gvr.resource)];
        let allows =
            |rule: &&Value| wanted.iter().all(|(field, name)| items(&rule[*field]).any(|it| it == name));
        row.verbs.contains(&"list") && rules.iter().any(allows)
    });
    Ok(rows.flat_map(Target::all).filter(|target| !samples.skips(target)).collect())
}

/// Checks that every field can be grown, so that none passes only because it is invalid.
fn check_samples(api: &Api, samples: &Samples, targets: &[Target]) -> Result<()> {
    let rejected = targets.iter().filter_map(|target| {
        let path = format!("{}?dryRun=All", target.collection());
        let error = api.send("POST", &path, &samples.grown(target, 2)).err()?;
        Some(format!("{target}: {:.300}", error.to_string()))
    });
    let rejected: Vec<_> = rejected.collect();
    ensure!(rejected.is_empty(), "add valid samples to {}:\n{}", objects::FILE, rejected.join("\n"));
    Ok(())
}

fn check_neighbour(api: &Api, samples: &Samples, target: &Target) -> Result<()> {
    const PODS: &str = "/api/v1/namespaces/neighbour/pods";
    let (count, largest) = create_largest(api, samples, target)?;
    println!("{target}: {count}");

    let mut created = vec![largest];
    if target.row.kind == "Pod" && !target.to_string().contains("schedulingGates") {
        let mut placed = samples.grown(target, count);
        placed["spec"]["nodeName"] = NODE.into();
        created.push(api.send("POST", &target.collection(), &placed)?);
    }

    let neighbour = api.send("POST", PODS, &samples.neighbour())?;
    let path = format!("{PODS}/{}", text(&neighbour["metadata"]["name"]));
    eventually("the neighbour's pod is bound", || {
        Ok((api.send("GET", &path, &Value::Null)?["spec"]["nodeName"] == NODE).then_some(()))
    })?;

    api.delete(PODS, &neighbour)?;
    created.iter().try_for_each(|object| api.delete(&target.collection(), object))
}

/// Creates an object with as many items as the API server names as its limit, or else with at least three quarters of the
/// most that it accepts.
fn create_largest(api: &Api, samples: &Samples, target: &Target) -> Result<(usize, Value)> {
    let bytes = |count| samples.grown(target, count).to_string().len();
    let mut count = (MAX_BYTES / (bytes(2) - bytes(1))).min(249_000);
    loop {
        let error = match api.send("POST", &target.collection(), &samples.grown(target, count)) {
            Ok(created) => return Ok((count, created)),
            Err(error) => error,
        };
        let is_rejected = matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code < 500);
        let error = error.to_string();
        if !is_rejected || count <= 2 {
            bail!("with {count} items: {error:.1000}");
        }

        let limit = error
            .split_once("must have at most ")
            .and_then(|(_, rest)| rest.split_once(" item")?.0.parse().ok());
        count = limit.filter(|limit| *limit < count).unwrap_or(count * 3 / 4);
    }
}
