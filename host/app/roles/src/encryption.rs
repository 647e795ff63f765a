//! Encryption at rest on a master: loads the configuration, and serves `orlop store encryption`.

use super::Tasks;
use crate::flags::store::StoreArgs;
use anyhow::{Context, Result};
use http::Method;
use orlop_apimachinery::{ErrorChain, Reason, Status};
use orlop_encryption::{Encrypted, Keys};
use orlop_store::Store;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How long one request spends rewriting objects. The command repeats the request until all are done.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The configuration file as it was at startup.
pub(super) struct File {
    path: PathBuf,
    text: Vec<u8>,
    pub(super) keys: Keys,
}

pub(super) fn read(args: &StoreArgs) -> Result<Option<File>> {
    let Some(path) = args.encryption_provider_config.clone() else { return Ok(None) };
    let context = format!("cannot use --encryption-provider-config {}", path.display());
    let text = std::fs::read(&path).context(context.clone())?;
    Ok(Some(File { keys: Keys::parse(&text).context(context)?, path, text }))
}

/// Wraps the store even without a configuration, so that encrypted objects are not mistaken for missing ones.
pub(super) fn wrap(below: Arc<dyn Store>, file: Option<File>, tasks: &Tasks) -> Arc<Encrypted> {
    let Some(File { path, text, keys }) = file else {
        return Arc::new(Encrypted::new(below, Keys::default(), tasks.tracker.clone()));
    };
    let store = Arc::new(Encrypted::new(below, keys, tasks.tracker.clone()));
    let followed = store.clone();
    tasks.spawn(async move { followed.follow(&path, text).await });
    store
}

/// Reports which keys the objects are encrypted with. A POST first rewrites the stale ones.
pub(super) async fn answer(store: &Encrypted, method: &Method) -> Result<Value, Status> {
    let usage = async {
        if method == Method::POST {
            store.rewrite(TIMEOUT).await?;
        }
        store.usage().await
    };
    let usage = usage
        .await
        .map_err(|error| Status::failure(Reason::InternalError, ErrorChain(&error).to_string()))?;
    serde_json::to_value(usage).map_err(|error| Status::internal(error.to_string()))
}
