//! The root CA on the supervisor.

use crate::link::Link;
use anyhow::Result;
use orlop_keys::wire::{Change, Listing, PATH, State};
use orlop_pki::{Kind, Root};
use std::path::Path;
use std::time::SystemTime;

/// Gives the masters a CA below the root where they have none, or theirs ends within two years.
pub(crate) async fn lend(data: &Path, link: &Link) -> Result<()> {
    let now = SystemTime::now();
    let root = Root::load_or_create(&data.join("root"), now)?;
    let listing: Listing = link.get(PATH).await?;
    let mut cas = listing.shared.iter().filter(|key| key.kind == Kind::Ca && key.state != State::Former);
    if cas.all(|ca| root.is_wanted(ca.root.as_deref(), ca.until, now)) {
        let change = Change::Rotate { kind: Kind::Ca, key: Some(root.lend(now)?) };
        link.client().raw(http::Method::POST, PATH, serde_json::to_vec(&change)?.into()).await?;
        tracing::info!("the masters have got a CA below this machine's root");
    }
    Ok(())
}
