//! Why is this pod there, or nowhere? The master that scheduled it knows, and the one that schedules says how it is now.

use crate::{Asking, Options, status, unavailable};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use orlop_apimachinery::{Gvr, Status};
use orlop_client::{HttpsClient, HttpsConfig, ResourceRef, ServerAddress};
use orlop_scheduler::decisions::Question;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use std::time::Duration;

static PODS: Gvr = Gvr::new("", "v1", "pods");
static NODES: Gvr = Gvr::new("", "v1", "nodes");
static ENDPOINTS: Gvr = Gvr::new("", "v1", "endpoints");
/// Nodes in one answer about now.
const PAGE: usize = 25;
/// How long another master may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a node's name.
const MAX_NAME: usize = 253;

/// `?namespace&pod` gives `recorded`; with `&now[&node][&offset]` also `now` or `error`. With `&here` no other master is asked.
pub(crate) async fn answer(asking: &Asking<'_>, options: &Options) -> Result<Value, Status> {
    let (namespace, name, node) = (asking.text("namespace"), asking.text("pod"), asking.text("node"));
    let is_name = |text: &str| {
        text.len() <= MAX_NAME && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
    };
    if name.is_empty() || ![namespace, name, node].into_iter().all(is_name) {
        return Err(Status::bad_request("namespace, pod and node take letters, digits, `-` and `.`"));
    }
    let pod = asking.client().get(ResourceRef::new(&PODS, namespace, name)).await.map_err(status)?;
    let sees_nodes = asking.may_list(&NODES, "").await;
    let (wants_now, offset) =
        (sees_nodes && asking.request.query.contains_key("now"), asking.number("offset")?);

    let is_here = options.decisions.is_here();
    let mut recorded = options.decisions.of(pod.uid());
    let mut answer = json!({"schedules": is_here});
    if wants_now && is_here {
        let question =
            Question { uid: pod.uid().to_owned(), containing: node.to_owned(), offset, limit: PAGE };
        match options.decisions.ask(question).await {
            Ok(verdicts) => answer["now"] = verdicts.to_json(),
            Err(why) => answer["error"] = why.into(),
        }
    }
    let is_whole = |answer: &Value, recorded: &[Value]| {
        answer["schedules"] == true && (wants_now || !recorded.is_empty())
    };
    if !is_whole(&answer, &recorded) && !asking.request.query.contains_key("here") {
        let now = if wants_now { format!("&now&node={node}&offset={offset}") } else { String::new() };
        let path = format!("/dashboard/api/decisions?here&namespace={namespace}&pod={name}{now}");
        // This master is among them, and answers as the others do.
        let mut others: FuturesUnordered<_> =
            masters(asking).await.into_iter().map(|master| ask(options, master, &path)).collect();
        while let Some(theirs) = others.next().await {
            let Ok(mut theirs) = theirs else { continue };
            for decision in theirs["recorded"].as_array().into_iter().flatten() {
                if !recorded.iter().any(|known| known["id"] == decision["id"]) {
                    recorded.push(decision.clone());
                }
            }
            if theirs["schedules"] == true {
                answer = theirs.take();
            }
            if is_whole(&answer, &recorded) {
                break;
            }
        }
    }
    recorded.sort_by(|a, b| a["time"].as_str().cmp(&b["time"].as_str()));
    if !sees_nodes {
        for decision in &mut recorded {
            let chosen = decision["node"].clone();
            if let Some(rows) = decision["verdicts"]["rows"].as_array_mut() {
                rows.retain(|row| row["node"] == chosen);
            }
        }
    }
    answer["recorded"] = recorded.into();
    answer["seesNodes"] = sees_nodes.into();
    Ok(answer)
}

async fn masters(asking: &Asking<'_>) -> Vec<ServerAddress> {
    let found = asking.own_client().get(ResourceRef::new(&ENDPOINTS, "default", "kubernetes")).await;
    let endpoints = found.map(|object| object.to_value()).unwrap_or_default();
    let subset = &endpoints["subsets"][0];
    let port = subset["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let address = |one: &Value| Some(ServerAddress::new(one["ip"].as_str()?.parse().ok()?, port?));
    subset["addresses"].as_array().into_iter().flatten().take(16).filter_map(address).collect()
}

async fn ask(options: &Options, master: ServerAddress, path: &str) -> Result<Value, Status> {
    let own = HttpsConfig::from_kubeconfig(&options.kubeconfig, None, "orlop-dashboard");
    let cancel = options.cancel.child_token();
    let _closes = cancel.clone().drop_guard();
    let client = HttpsClient::new(HttpsConfig {
        servers: vec![master],
        // Only masters have a certificate for this name, whoever wrote the endpoints.
        server_name: ServerName::try_from("kubernetes.default.svc").ok(),
        patience: Duration::from_secs(1),
        tracker: options.tasks.clone(),
        cancel,
        ..own.map_err(|e| unavailable(e.to_string()))?
    });
    let client = client.map_err(|e| unavailable(e.to_string()))?;
    let answer = tokio::time::timeout(TIMEOUT, client.raw(Method::GET, path, Bytes::new())).await;
    let answer = answer.map_err(|e| unavailable(e.to_string()))?.map_err(status)?;
    let fields: serde_json::Map<String, Value> =
        serde_json::from_slice(&answer).map_err(|e| unavailable(e.to_string()))?;
    Ok(fields.into())
}
