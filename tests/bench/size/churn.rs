//! Steady-state churn: pods are deleted, crash and fail, and users read and write. Requests start on schedule, however
//! long earlier ones take.

use crate::nodes::{Node, noted};
use crate::objects::Stage;
use crate::wire::{TIMES, Times, Wire, locked};
use anyhow::Result;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Operations per second, interleaved: 20 pods are deleted and replaced, 10 crash, 10 fail and are replaced, and users
/// perform 60 operations.
const TICKS: u32 = 100;

pub(crate) async fn churn(nodes: &[Arc<Node>], user: &Wire, seconds: u32) -> Times {
    *locked(&TIMES) = Some(Times::new());
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / TICKS);
    let mut users = JoinSet::new();
    for tick in 0..seconds * TICKS {
        ticks.tick().await;
        let Some(node) = nodes.choose(&mut rand::rng()) else { break };
        let Some(pod) = node.any_pod() else { continue };
        let (pods, user) = (format!("/api/v1/namespaces/{}/pods", pod.namespace), user.clone());
        let app = pod.name.split('-').next().unwrap_or_default();
        let (verb, path) = match tick % 10 {
            0 | 5 => ("delete", pod.path()),
            1 | 6 => {
                node.work(&pod, if tick % 10 == 1 { Stage::Crashed } else { Stage::Failed });
                continue;
            }
            2 | 7 => {
                users.spawn(async move { noted(config_map(&user, &pod.namespace, tick).await) });
                continue;
            }
            3 if tick % TICKS == 3 => ("list", format!("{pods}?limit=500")),
            3 => ("list", format!("{pods}?labelSelector=app%3D{app}")),
            _ => ("get", pod.path()),
        };
        users.spawn(async move { noted(user.call(verb, &path, &Value::Null).await) });
    }
    users.join_all().await;
    locked(&TIMES).take().unwrap_or_default()
}

async fn config_map(user: &Wire, namespace: &str, number: u32) -> Result<()> {
    let (all, name) = (format!("/api/v1/namespaces/{namespace}/configmaps"), format!("churn-{number}"));
    let map = |text: &str| json!({"metadata": {"name": name}, "data": {"settings": text.repeat(500)}});
    user.call("create", &all, &map("a")).await?;
    user.call("update", &format!("{all}/{name}"), &map("b")).await?;
    user.call("delete", &format!("{all}/{name}"), &Value::Null).await.map(drop)
}
