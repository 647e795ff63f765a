//! Explains scheduling decisions. The master that scheduled a pod has the recorded decision, and the master that runs
//! the scheduler now can replay it.

use crate::{Options, UserRequest, status, unavailable};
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
/// The number of nodes in one page of a replay.
const PAGE: usize = 25;
/// The timeout for a request to another master.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum length of a node name, in bytes.
const MAX_NAME: usize = 253;

/// `?namespace&pod` returns `recorded`. `&now[&node][&offset]` adds `now` or `error`. With `&here`, other masters are
/// not queried.
pub(crate) async fn answer(user_request: &UserRequest<'_>, options: &Options) -> Result<Value, Status> {
    let (namespace, name, node) =
        (user_request.text("namespace"), user_request.text("pod"), user_request.text("node"));
    let is_name = |text: &str| {
        text.len() <= MAX_NAME && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
    };
    if name.is_empty() || ![namespace, name, node].into_iter().all(is_name) {
        return Err(Status::bad_request(
            "namespace, pod and node can contain only letters, digits, `-` and `.`",
        ));
    }
    let pod = user_request.client().get(ResourceRef::new(&PODS, namespace, name)).await.map_err(status)?;
    let sees_nodes = user_request.may_list(&NODES, "").await;
    let (wants_now, offset) =
        (sees_nodes && user_request.request.query.contains_key("now"), user_request.number("offset")?);

    let is_here = options.decisions.is_here();
    let mut recorded = options.decisions.of(pod.uid());
    let mut answer = json!({"schedules": is_here});
    if wants_now && is_here {
        let question =
            Question { uid: pod.uid().to_owned(), containing: node.to_owned(), offset, limit: PAGE };
        match options.decisions.ask(question).await {
            Ok(verdicts) => answer["now"] = verdicts.to_json(),
            Err(why) => answer["error"] = why.to_string().into(),
        }
    }
    let is_whole = |answer: &Value, recorded: &[Value]| {
        answer["schedules"] == true && (wants_now || !recorded.is_empty())
    };
    if !is_whole(&answer, &recorded) && !user_request.request.query.contains_key("here") {
        let now = if wants_now { format!("&now&node={node}&offset={offset}") } else { String::new() };
        let path = format!("/dashboard/api/decisions?here&namespace={namespace}&pod={name}{now}");
        // The list includes this master, which responds like the others.
        let mut others: FuturesUnordered<_> =
            masters(user_request).await.into_iter().map(|master| ask(options, master, &path)).collect();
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

async fn masters(user_request: &UserRequest<'_>) -> Vec<ServerAddress> {
    let found = user_request.own_client().get(ResourceRef::new(&ENDPOINTS, "default", "kubernetes")).await;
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
        // Only masters have a certificate for this name, so a forged endpoint cannot respond.
        server_name: ServerName::try_from("kubernetes.default.svc").ok(),
        retry_timeout: Duration::from_secs(1),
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
