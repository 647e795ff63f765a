//! Removes old backups without losing the last copy of a volume, and without letting one volume keep all of them.

use super::{Volume, Volumes};
use crate::{BackupError, Entry, Unpacked};
use orlop_apimachinery::ErrorChain;
use std::collections::{HashMap, HashSet};

impl Volumes<'_> {
    /// Removes the oldest backups until `keep` are left. For each of the `volumes` of `newest` that is not a reliable
    /// copy, the backups with its last reliable copy and with its last copy stay too. Returns the number removed.
    ///
    /// # Errors
    /// If the location fails.
    pub async fn prune(&self, newest: &Entry, volumes: &[Volume], keep: usize) -> Result<usize, BackupError> {
        let spared = self.last_copies(newest, volumes).await?;
        Ok(self.location.prune(newest, keep, &spared).await?)
    }

    /// Returns the names of the older backups that make up for what `newest` lacks.
    async fn last_copies(&self, newest: &Entry, volumes: &[Volume]) -> Result<HashSet<String>, BackupError> {
        // The PVCs without a reliable copy so far, and whether they have an unreliable one.
        let mut lacking: HashMap<&str, bool> = volumes
            .iter()
            .filter(|volume| !volume.unsupported && volume.problem().is_some())
            .map(|volume| (volume.claim.as_str(), volume.error.is_none()))
            .collect();

        let mut older = self.location.list().await?;
        older.retain(|entry| entry.cluster == newest.cluster && entry.name != newest.name);

        let mut spared = HashSet::new();
        while !lacking.is_empty()
            && let Some(Entry { name, .. }) = older.pop()
        {
            let backup = Unpacked::fetch(self.location, &name, self.secret, self.work).await;
            let copies = match backup.and_then(|backup| Ok(backup.volumes()?)) {
                Ok(copies) => copies,
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "keeping a backup that may have the last copy of a volume");
                    spared.insert(name);
                    continue;
                }
            };

            for copy in copies.iter().filter(|copy| copy.error.is_none()) {
                let Some(has_copy) = lacking.get_mut(copy.claim.as_str()) else { continue };
                if copy.warning.is_none() || !*has_copy {
                    spared.insert(name.clone());
                }
                *has_copy = true;
                if copy.warning.is_none() {
                    lacking.remove(copy.claim.as_str());
                }
            }
        }
        Ok(spared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::INDEX;
    use crate::{Location, Manifest, archive};
    use serde_json::json;
    use std::fs;

    #[tokio::test]
    async fn a_failing_volume_keeps_only_its_last_copies() {
        let dir = tempfile::tempdir().unwrap();
        let location = Location::open(dir.path().to_str().unwrap()).unwrap();
        let data = Volumes { location: &location, secret: None, work: dir.path() };
        let states = ["reliable", "reliable", "warning", "warning", "error", "damaged", "error", "error"];

        let mut taken = Vec::new();
        for (second, state) in (0..).zip(states) {
            let mut tenant = json!({"claim": "a/data", "segments": []});
            if ["warning", "error"].contains(&state) {
                tenant[state] = json!("a problem");
            }
            let index = json!([tenant, {"claim": "b/data", "segments": []}]);
            let files = tempfile::tempdir().unwrap();
            fs::write(files.path().join(INDEX), index.to_string()).unwrap();

            let manifest = Manifest {
                format: archive::FORMAT,
                cluster: "c".to_owned(),
                time: jiff::Timestamp::from_second(second).unwrap(),
                version: String::new(),
                master: String::new(),
            };
            let entry = Entry::of(&manifest, false);
            let file = dir.path().join(&entry.name);
            archive::pack(&manifest, files.path(), &file, None).unwrap();
            if state == "damaged" {
                fs::write(&file, "").unwrap();
            }
            fs::write(file.with_added_extension("volume-1-00000"), "").unwrap();
            taken.push((entry, serde_json::from_value::<Vec<Volume>>(index).unwrap()));
        }

        let (newest, volumes) = taken.last().unwrap();
        assert_eq!(data.prune(newest, volumes, 1).await.unwrap(), 4);
        let left: Vec<i64> = location.list().await.unwrap().iter().map(|it| it.time.as_second()).collect();
        assert_eq!(left, [1, 3, 5, 7]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2 * left.len());
    }
}
