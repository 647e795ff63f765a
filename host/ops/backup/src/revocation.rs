//! The extra backup after a revocation, without which a restore would make the certificate valid again.

use crate::{Entry, Location, Source, source};
use orlop_apimachinery::ErrorChain;

/// Whether something was revoked after `backup` was taken. Both times are whole seconds.
pub(crate) async fn is_missing_from(backup: &Entry, source: &dyn Source) -> bool {
    let is_after = |time| backup.time <= time && time <= jiff::Timestamp::now();
    source::last_revocation(source).await.is_some_and(is_after)
}

/// The name of the extra backup since the last regular one. Each replaces the one before, so that a series of revocations
/// does not push the regular backups out.
#[derive(Default)]
pub(crate) struct ExtraBackup(Option<String>);

impl ExtraBackup {
    pub(crate) fn is(&self, entry: &Entry) -> bool {
        self.0.as_ref() == Some(&entry.name)
    }

    pub(crate) async fn replace(&mut self, location: &Location, new: &Entry) {
        tracing::info!(name = new.name, "a backup was taken after a revocation");

        // The bucket may not allow deletions.
        if let Some(earlier) = self.0.replace(new.name.clone()).filter(|earlier| *earlier != new.name)
            && let Err(error) = location.remove(&earlier).await
        {
            tracing::warn!(error = %ErrorChain(&error), "could not remove an old backup");
        }
    }
}
