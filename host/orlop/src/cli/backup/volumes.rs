//! `orlop backup restore-volumes`.

use super::KeyArgs;
use crate::cli::ApiAccess;
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::ErrorChain;
use orlop_backup::{Location, Unpacked, Volume, Volumes, current_claims};
use std::collections::BTreeMap;

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A backup, or a directory or bucket from which the newest copy of each volume is used
    backup: String,
    /// PVCs to restore [default: all in the backup]
    #[arg(value_name = "NAMESPACE/NAME")]
    claims: Vec<String>,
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
            (Some(error), _) => println!("volume {}: not included: {error}", volume.claim),
            (None, Some(warning)) => println!("volume {}: unreliable: {warning}", volume.claim),
            (None, None) => println!("volume {}: {} bytes", volume.claim, volume.bytes()),
        }
    }
}

/// The best copy so far of each PVC that is to be restored.
type Copies = BTreeMap<String, Option<Volume>>;

/// Searches older backups for the volumes of which the newest has no reliable copy. A schedule goes on after a disk has
/// failed or a PVC was deleted, so that is the usual case.
async fn fill_from_older(data: &Volumes<'_>, newest: &str, copies: &mut Copies) -> Result<()> {
    for older in data.location.list().await?.iter().rev().filter(|entry| entry.name != newest) {
        if copies.values().all(|copy| copy.as_ref().is_some_and(|copy| copy.problem().is_none())) {
            break;
        }
        let backup = match Unpacked::fetch(data.location, &older.name, data.secret, data.work).await {
            Ok(backup) => backup,
            Err(error) => {
                eprintln!("warning: {}", ErrorChain(&error));
                continue;
            }
        };

        for copy in backup.volumes()?.into_iter().filter(|copy| copy.error.is_none()) {
            let Some(best) = copies.get_mut(&copy.claim) else { continue };
            let time = backup.manifest.time;
            match best.as_ref().filter(|best| best.error.is_none()) {
                None => println!("volume {}: its latest copy is from {time:.0}", copy.claim),
                Some(newer) if newer.warning.is_some() && copy.warning.is_none() => println!(
                    "volume {}: using its latest reliable copy, from {time:.0}; to use a newer one, name that backup",
                    copy.claim
                ),
                Some(_) => continue,
            }
            *best = Some(copy);
        }
    }
    Ok(())
}

/// Restores the selected volumes. One that fails does not stop the others.
pub(super) fn restore(args: &RestoreArgs) -> Result<()> {
    args.api.run(async |client| {
        let (secret, (location, name)) = (args.key.secret()?, Location::find(&args.backup).await?);
        let data = Volumes { location: &location, secret: secret.as_ref(), work: &std::env::temp_dir() };
        let backup = Unpacked::fetch(&location, &name, data.secret, data.work).await?;
        println!("restoring from {name}, taken {:.0}", backup.manifest.time);

        let searches = !args.backup.ends_with(&name);
        let wants_all = args.claims.is_empty();
        let claims = if wants_all && searches { current_claims(&client).await? } else { args.claims.clone() };
        let mut copies: Copies = claims.into_iter().map(|claim| (claim, None)).collect();
        for volume in backup.volumes()? {
            if copies.contains_key(&volume.claim) || wants_all && !volume.unsupported {
                copies.insert(volume.claim.clone(), Some(volume));
            } else if wants_all {
                print(&[volume]);
            }
        }
        if searches {
            fill_from_older(&data, &name, &mut copies).await?;
        }

        let mut volumes = Vec::new();
        for (claim, copy) in copies {
            match copy {
                Some(volume) => volumes.push(volume),
                None if wants_all => println!("volume {claim}: no backup contains it"),
                None => bail!(
                    "{} has no volume {claim}; `orlop backup verify` lists volumes as NAMESPACE/NAME",
                    args.backup
                ),
            }
        }
        ensure!(
            !volumes.is_empty(),
            "{name} contains no volumes; choose a backup that was taken with --volumes"
        );

        let mut failed = 0;
        for volume in &volumes {
            if let Some(warning) = &volume.warning {
                eprintln!("warning: the copy of volume {} is unreliable: {warning}", volume.claim);
            }
            match data.restore(&client, volume, args.replace).await {
                Ok(None) => println!("volume {}: restored", volume.claim),
                Ok(Some(aside)) => {
                    println!("volume {}: restored; its previous files are in {aside}", volume.claim)
                }
                Err(error) => {
                    eprintln!("{}", ErrorChain(&error).to_string().replace(char::is_control, " "));
                    failed += 1;
                }
            }
        }
        ensure!(failed == 0, "{failed} of {} volumes were not restored", volumes.len());
        Ok(())
    })
}
