//! Revokes the certificates of a host when another host joins under its name.
//!
//! Deleting a Node revokes nothing, because its host may register again. The store therefore remembers the names that
//! have been in use. A join under a new name leaves the keyring alone, because each change of it reaches every node.

use crate::manager::{Keys, KeysError};
use bytes::Bytes;
use orlop_store::{Op, Span, Txn};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// The store key prefix of a [`Usage`], followed by the node's name.
const NAMES: &str = "/orlop/node-names/";
/// The lifetime of a node's certificate, in seconds.
const YEAR: i64 = 365 * 86_400;

/// When certificates for a name can exist, in seconds since the Unix epoch.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Usage {
    since: i64,
    until: i64,
}

fn key(node: &str) -> Bytes {
    format!("{NAMES}{node}").into()
}

impl Keys {
    /// Records that a host got the name `node` at `time`, and revokes the certificates of earlier hosts with that name.
    /// Every master may do this for the same join, in any order.
    ///
    /// # Errors
    /// [`KeysError`]
    pub async fn node_joined(&self, node: &str, time: i64) -> Result<(), KeysError> {
        let stored = self.store.range(Span::single(key(node)).into()).await?.kvs.pop();
        let Some(stored) = stored else {
            return self.record_usage(node, Usage { since: time, until: time + 2 * YEAR }).await;
        };

        if !serde_json::from_slice::<Usage>(&stored.value).is_ok_and(|usage| usage.since >= time) {
            self.change(|keyring| keyring.revoke_user(&format!("system:node:{node}"), time - 1)).await?;
        }
        Ok(())
    }

    /// Records the names of the existing Nodes, and forgets a name once its last certificate has expired.
    pub(crate) async fn refresh_node_names(&self, now: i64) -> Result<(), KeysError> {
        let stored = self.store.range(Span::below(NAMES.into()).into()).await?.kvs;
        let mut unused: HashMap<Bytes, Usage> = stored
            .into_iter()
            .filter_map(|kv| Some((kv.key, serde_json::from_slice(&kv.value).ok()?)))
            .collect();

        for node in self.nodes_api().list().await.map_err(Box::new)? {
            let known = unused.remove(&key(node.name()));
            if known.is_none_or(|usage| usage.until < now + YEAR) {
                let since = known.map_or(now, |usage| usage.since);
                self.record_usage(node.name(), Usage { since, until: now + 2 * YEAR }).await?;
            }
        }

        for (key, _) in unused.into_iter().filter(|(_, usage)| usage.until < now) {
            self.store.urgent_txn(Txn::of([Op::Delete { key }])).await?;
        }
        Ok(())
    }

    async fn record_usage(&self, node: &str, usage: Usage) -> Result<(), KeysError> {
        let value = serde_json::json!(usage).to_string().into();
        self.store.urgent_txn(Txn::of([Op::Put { key: key(node), value }])).await?;
        Ok(())
    }
}
