//! Tests the gateway against servers on the loopback interface.

mod cloud;
mod https;
mod images;
mod pull_secrets;
mod server;

use crate::credentials::NAMESPACE;
use crate::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_queries::{DeclaredQueries, Origin, Outbound, Outcome, SideEffects};
use orlop_testkit::MemoryApi;
use orlop_types::resources::SECRETS;
use serde_json::{Value, json};
use server::{Server, respond};
use std::sync::Arc;

const TOKEN: &str = "s3cret/of+the=provider";
const SHOP: Origin<'_> = Origin { namespace: "shop", side_effects: SideEffects::Allowed };

/// A gateway with the plugin `mine`, which declares the endpoints `api` and `other`, and images.
struct Host {
    api: MemoryApi,
    gateway: Arc<Gateway>,
    outbound: Arc<dyn Outbound>,
}

impl Host {
    fn new(endpoints: &[Endpoint]) -> Self {
        let api = MemoryApi::new();
        let gateway = Arc::new(Gateway::new(api.client()));
        gateway.set_endpoints("mine", endpoints);

        let declared = DeclaredQueries {
            endpoints: vec!["api".into(), "other".into()],
            images: true,
            reads: Vec::new(),
        };
        Self { outbound: gateway.outbound("mine", &declared), api, gateway }
    }

    /// Writes the Secret `key`.
    fn set_secret(&self, keys: &[(&str, &str)]) {
        let data: Value = keys.iter().map(|(key, value)| (*key, STANDARD.encode(value))).collect();
        if self.api.modify(&SECRETS, NAMESPACE, "key", |secret| secret["data"] = data.clone()).is_none() {
            self.api
                .put(&SECRETS, json!({ "metadata": { "namespace": NAMESPACE, "name": "key" }, "data": data }))
                .unwrap();
        }
    }

    fn reasons(&self) -> String {
        self.gateway.problems().into_values().flatten().map(|problem| problem.reason).collect()
    }
}

fn into_result(outcome: Outcome) -> Result<Value, String> {
    match outcome {
        Outcome::Result(value) => Ok(value),
        Outcome::Error(message) | Outcome::Refused(message) => Err(message),
    }
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let message = result.unwrap_err();
    assert!(message.contains(expected) && !message.contains("s3cret"), "{message}");
}

/// Echoes the request, except at a few paths.
fn echo(path: &str, request: &str) -> Option<String> {
    match path {
        "/v1/moved" => respond(307, "location: /elsewhere\r\n", ""),
        "/v1/large" => respond(200, "", &"x".repeat((8 << 20) + 1)),
        "/v1/gzip" => respond(200, "content-encoding: gzip\r\n", ""),
        "/v1/silent" => None,
        "/v1/500" => respond(500, "", ""),
        "/v1/202" | "/v1/429" | "/v1/503" => respond(path[4..].parse().unwrap(), "retry-after: 200\r\n", ""),
        "/v1/nonce" => respond(200, "Replay-Nonce: n\r\nLink: <a>\r\nLink: <b>\r\n", ""),
        _ => respond(
            200,
            &format!("location: {path}\r\nset-cookie: a=b\r\nx-auth-token: session\r\n"),
            request,
        ),
    }
}
