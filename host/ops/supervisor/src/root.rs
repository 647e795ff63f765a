//! The root CA on the supervisor.

use crate::error::Result;
use crate::link::Link;
use orlop_keys::wire::{Change, Listing, PATH, State};
use orlop_pki::{Kind, Root};
use std::path::Path;
use std::time::SystemTime;

/// Issues the masters an intermediate CA if they have none from this root, or if theirs expires within two years.
pub(crate) async fn issue_intermediate(data: &Path, link: &Link) -> Result<()> {
    let now = SystemTime::now();
    let root = Root::load_or_create(&data.join("root"), now)?;
    let listing: Listing = link.get(PATH).await?;
    let mut cas = listing.shared.iter().filter(|key| key.kind == Kind::Ca && key.state != State::Former);
    if cas.all(|ca| root.is_wanted(ca.root.as_deref(), ca.until, now)) {
        let change = Change::Rotate { kind: Kind::Ca, key: Some(root.issue_intermediate(now)?) };
        link.client().raw(http::Method::POST, PATH, serde_json::to_vec(&change)?.into()).await?;
        tracing::info!("issued an intermediate CA to the masters");
    }
    Ok(())
}
