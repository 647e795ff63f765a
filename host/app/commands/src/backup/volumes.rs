//! `orlop backup restore-volumes`.

use super::KeyArgs;
use crate::volume::print_placed;
use crate::{ApiAccess, Effect};
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::ErrorChain;
use orlop_backup::{
    BackupError, Destination, Location, Options, Placed, Placer, Unpacked, Volume, Volumes, inventory,
};
use orlop_client::HttpsClient;
use orlop_machines::print_line;
use orlop_node::fstab;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A backup, or a directory or bucket from which the newest copy of each volume is used
    backup: String,
    /// PVCs to restore [default: all in the backup]
    #[arg(value_name = "NAMESPACE/NAME")]
    claims: Vec<String>,
    /// Node that receives the volumes [default: each volume's node or, if that was deleted, another one]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Also restore volumes that contain files. The node keeps those files in a directory beside the volume's
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    api: ApiAccess,
}

pub(super) fn print(volumes: &[Volume]) {
    for volume in volumes {
        match (&volume.error, &volume.warning) {
            (Some(error), _) => print_line!("volume {}: not included: {error}", volume.claim),
            (None, Some(warning)) => print_line!("volume {}: unreliable: {warning}", volume.claim),
            (None, None) => print_line!("volume {}: {} bytes", volume.claim, volume.bytes()),
        }
    }
}

fn printable(error: &BackupError) -> String {
    ErrorChain(error).to_string().replace(char::is_control, " ")
}

/// A volume in one backup.
struct VolumeCopy {
    volume: Volume,
    /// The backup's name.
    backup: String,
    time: jiff::Timestamp,
}

/// Reads backups from the newest to the oldest, as far as it must to find reliable copies. A schedule goes on after a
/// disk has failed or a PVC was deleted, so the newest backup often has none.
struct Search<'a> {
    data: &'a Volumes<'a>,
    newest: &'a str,
    /// The names of the backups that have not been read, oldest first.
    unread: Vec<String>,
    /// The copies that have not been tried, by PVC, newest first.
    copies: BTreeMap<String, Vec<VolumeCopy>>,
    /// The manifests of the PersistentVolumes, by backup and PVC. They are read only for a PVC that has none.
    manifests: BTreeMap<String, BTreeMap<String, Value>>,
}

impl Search<'_> {
    /// Reads the newest backup that is not damaged, and returns its name and time.
    async fn start(&mut self) -> Result<(String, jiff::Timestamp)> {
        while let Some(name) = self.unread.pop() {
            match self.read(&name).await {
                Ok(time) => return Ok((name, time)),
                Err(error) if error.is_damage() && !self.unread.is_empty() => {
                    eprintln!("warning: {}; trying an older backup", printable(&error));
                }
                Err(error) => return Err(error.into()),
            }
        }
        bail!("there is no backup in {}", self.data.location)
    }

    async fn read(&mut self, name: &str) -> Result<jiff::Timestamp, BackupError> {
        let backup = Unpacked::fetch(self.data.location, name, self.data.secret, self.data.work).await?;
        let time = backup.manifest.time;
        for volume in backup.volumes()? {
            let copies = self.copies.entry(volume.claim.clone()).or_default();
            copies.push(VolumeCopy { volume, backup: name.to_owned(), time });
        }
        Ok(time)
    }

    /// Reads older backups until one has a reliable copy of this PVC.
    async fn find(&mut self, claim: &str) {
        let is_reliable = |copy: &VolumeCopy| copy.volume.problem().is_none();
        while !self.copies.get(claim).is_some_and(|copies| copies.iter().any(is_reliable))
            && let Some(name) = self.unread.pop()
        {
            if let Err(error) = self.read(&name).await {
                eprintln!("warning: {}", printable(&error));
            }
        }
    }

    /// Returns the best copy that has not been tried, and prints its time unless it is from the newest backup.
    async fn take(&mut self, claim: &str) -> Option<VolumeCopy> {
        self.find(claim).await;
        let copies = self.copies.get_mut(claim)?;
        let rank = |copy: &VolumeCopy| (copy.volume.error.is_some(), copy.volume.warning.is_some());
        let (best, _) = copies.iter().enumerate().min_by_key(|(_, copy)| rank(copy))?;
        let skips_unreliable = copies.iter().take(best).any(|copy| copy.volume.error.is_none());

        let copy = copies.remove(best);
        let time = copy.time;
        if skips_unreliable {
            print_line!(
                "volume {claim}: using its latest reliable copy, from {time:.0}; to use a newer one, name that backup"
            );
        } else if copy.backup != self.newest && copy.volume.error.is_none() {
            print_line!(
                "volume {claim}: its latest copy is from {time:.0}, because later backups have no usable one"
            );
        }
        Some(copy)
    }

    async fn restore_copy(
        &mut self,
        client: &HttpsClient,
        placer: &mut Placer<'_>,
        copy: &VolumeCopy,
        args: &RestoreArgs,
    ) -> Result<Placed, BackupError> {
        let claim = &copy.volume.claim;
        let destination = Destination::find(client, claim).await;
        let destination =
            destination.map_err(|source| BackupError::Volume { claim: claim.clone(), source })?;

        if destination.is_missing() && !self.manifests.contains_key(&copy.backup) {
            let backup =
                Unpacked::fetch(self.data.location, &copy.backup, self.data.secret, self.data.work).await?;
            self.manifests.insert(copy.backup.clone(), backup.persistent_volumes().await?);
        }

        let template = self.manifests.get(&copy.backup).and_then(|manifests| manifests.get(claim));
        let options = Options { node: args.node.as_deref(), replace: args.replace, template };
        self.data.restore(placer, &copy.volume, destination, options).await
    }

    /// Restores a PVC from its best copy that is not damaged, and returns whether that succeeded.
    async fn restore(
        &mut self,
        client: &HttpsClient,
        placer: &mut Placer<'_>,
        claim: &str,
        args: &RestoreArgs,
    ) -> bool {
        while let Some(copy) = self.take(claim).await {
            if let Some(warning) = &copy.volume.warning {
                eprintln!("warning: the copy of volume {claim} is unreliable: {warning}");
            }
            match self.restore_copy(client, placer, &copy, args).await {
                Ok(placed) => print_placed(claim, "restored on", &placed),
                Err(error) => {
                    eprintln!("{}", printable(&error));
                    // A failed restore has changed nothing.
                    if error.is_damage() {
                        continue;
                    }
                    return false;
                }
            }
            return true;
        }
        false
    }
}

/// Restores the selected volumes. One that fails does not stop the others.
pub(super) fn restore(args: &RestoreArgs) -> Result<()> {
    args.api.run(Effect::Change, async |client| {
        let secret = args.key.secret()?;
        let mut placer = crate::volume::placer(&client).await?;
        if let Some(node) = &args.node {
            placer.check_node(node)?;
        }

        let (location, newest) = Location::find(&args.backup, fstab::ensure_mounted).await?;
        let data = Volumes { location: &location, secret: secret.as_ref(), work: &std::env::temp_dir() };

        let searches = !args.backup.ends_with(&newest);
        let mut unread = Vec::new();
        if searches {
            unread
                .extend(location.list().await?.into_iter().map(|it| it.name).take_while(|it| *it != newest));
        }
        unread.push(newest.clone());
        let mut search = Search {
            data: &data,
            newest: &newest,
            unread,
            copies: BTreeMap::new(),
            manifests: BTreeMap::new(),
        };
        let (name, time) = search.start().await?;
        print_line!("restoring from {name}, taken {time:.0}");

        let wants_all = args.claims.is_empty();
        let mut wanted: BTreeSet<String> = args.claims.iter().cloned().collect();
        if wants_all {
            if searches {
                let copyable = inventory(&client)
                    .await?
                    .into_iter()
                    .filter(|item| item.volume.as_ref().is_some_and(|volume| volume.directory().is_some()));
                wanted.extend(copyable.map(|item| item.name));
            }
            for VolumeCopy { volume, .. } in search.copies.values().flatten() {
                if volume.unsupported && !wanted.contains(&volume.claim) {
                    print(std::slice::from_ref(volume));
                } else {
                    wanted.insert(volume.claim.clone());
                }
            }
        }

        let mut claims = Vec::new();
        for claim in wanted {
            search.find(&claim).await;
            if search.copies.contains_key(&claim) {
                claims.push(claim);
            } else if wants_all {
                print_line!("volume {claim}: no backup contains it");
            } else {
                bail!(
                    "{} has no volume {claim}; `orlop backup verify` lists volumes as NAMESPACE/NAME",
                    args.backup
                );
            }
        }
        ensure!(
            !claims.is_empty(),
            "{name} contains no volumes; choose a backup that has them, from `orlop backup list`"
        );

        let mut failed = 0;
        for claim in &claims {
            if !search.restore(&client, &mut placer, claim, args).await {
                failed += 1;
            }
        }
        ensure!(failed == 0, "{failed} of {} volumes were not restored", claims.len());
        Ok(())
    })
}
