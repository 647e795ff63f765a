//! Checks this host before the build, and finds a place for the cluster's data.
//!
//! The data is always reached as `target/up`. If that cannot hold containers, it is a link to a directory that can.

use super::{Size, directory, machine, single_node};
use crate::shell::step;
use anyhow::{Context, Result, bail, ensure};
use orlop_preflight::{Check, Outcome, host, storage};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Where the user can mount a volume for the data.
const VOLUME: &str = "/var/lib/orlop-up";
const PLACES: [&str; 4] = [VOLUME, "/var/lib", "/var/tmp", "/tmp"];
/// The start of the name of a directory in one of the [`PLACES`].
const PREFIX: &str = "orlop-up-";

/// Fails if no node would work on this host, and warns about what may keep one from working.
pub(super) fn prepare(size: Size) -> Result<()> {
    step("checking this host");
    ensure!(
        storage::may_mount() != Some(false),
        "root may not mount file systems here, so no container can start. In a container, start that with \
         --privileged. Or use `orlop dev`, which simulates its nodes: see docs/getting-started/dev.md"
    );

    let missing: Vec<String> =
        host::kernel().iter().filter(|check| check.has_failed()).map(Check::to_string).collect();
    ensure!(missing.is_empty(), "this host cannot run a node:\n\n{}", missing.join("\n"));

    choose_place(&directory(), &PLACES.map(Path::new))?;

    let mut notes = Vec::from_iter(storage::free_space(&directory()));
    notes.push(host::firewall(if size.is_one() { "orlop0" } else { machine::BRIDGE }));
    if size.is_one() && single_node().running().is_none() {
        notes.extend(host::PORTS.map(|(port, _)| {
            let advice = "already in use; stop its program, or add --workers 1 to use network namespaces";
            Check::recommend(&format!("port {port}"), host::is_port_free(port), advice)
        }));
    }
    for note in notes.iter().filter(|check| check.outcome != Outcome::Ok) {
        eprintln!("{note}");
    }
    Ok(())
}

/// Links `up` to a new directory in the first suitable one of `places`, unless it can hold containers itself.
fn choose_place(up: &Path, places: &[&Path]) -> Result<()> {
    forget_lost_place(up)?;
    let check = storage::file_system(up);
    if !check.has_failed() {
        return Ok(());
    }

    let problem = format!("{}: {}", check.subject, check.advice.unwrap_or_default());
    ensure!(!up.exists(), "{problem}. Remove that cluster with `cargo xtask down`, then try again");

    let is_suitable = |place: &&&Path| place.is_dir() && storage::file_system(place).outcome == Outcome::Ok;
    let Some(place) = places.iter().find(is_suitable) else {
        bail!(
            "{problem}. Mount a volume with ext4 or xfs at {VOLUME}, then try again. To keep the data in memory:\n\n    \
             mkdir -p {VOLUME} && mount -t tmpfs tmpfs {VOLUME}\n"
        );
    };

    let chosen = place.join(format!("{PREFIX}{:x}", SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()));
    DirBuilder::new()
        .mode(0o755)
        .create(&chosen)
        .with_context(|| format!("cannot create {}", chosen.display()))?;
    fs::create_dir_all(up.with_file_name(""))?;
    symlink(&chosen, up).with_context(|| format!("cannot create {}", up.display()))?;

    eprintln!(
        "{problem}\nThe cluster's data is in {} instead, behind the link {}",
        chosen.display(),
        up.display()
    );
    Ok(())
}

/// Returns the directory that [`choose_place`] linked `up` to. A link that the user made is not one.
fn chosen_place(up: &Path) -> Option<PathBuf> {
    let place = up.read_link().ok()?;
    place.file_name()?.to_str()?.starts_with(PREFIX).then_some(place)
}

/// Removes the link to a directory that is gone, as after a reboot. In `/tmp`, any user can then take its name.
pub(super) fn forget_lost_place(up: &Path) -> Result<()> {
    let is_ours = |place: &Path| place.symlink_metadata().is_ok_and(|it| it.is_dir() && it.uid() == 0);
    if chosen_place(up).is_some_and(|place| !is_ours(&place)) {
        fs::remove_file(up).with_context(|| format!("cannot remove {}", up.display()))?;
    }
    Ok(())
}

/// Removes `up`, and the directory that was chosen for it.
pub(super) fn remove_place(up: &Path) -> Result<()> {
    for path in chosen_place(up).as_deref().into_iter().chain([up]) {
        fs::remove_dir_all(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{in_namespaces, sh};

    #[test]
    fn a_checkout_on_overlayfs_gets_another_place_or_an_error() {
        in_namespaces(|| {
            sh("cd /run; mkdir lower upper work checkout noexec disk
                mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay checkout
                mount -t tmpfs -o noexec tmpfs noexec");
            let up = Path::new("/run/checkout/target/up");
            let places = ["/run/missing", "/run/checkout", "/run/noexec", "/run/disk"].map(Path::new);

            let error = choose_place(up, &places[..3]).unwrap_err().to_string();
            assert!(error.contains("stored on overlay,") && error.contains(VOLUME), "{error}");
            assert_eq!(sh("ls -A /run/checkout"), "");

            choose_place(up, &places).unwrap();
            let first = up.canonicalize().unwrap();
            assert!(first.starts_with("/run/disk"));
            choose_place(up, &places).unwrap();
            assert_eq!(up.canonicalize().unwrap(), first);

            fs::remove_dir(first).unwrap();
            choose_place(up, &places).unwrap();
            remove_place(up).unwrap();
            assert_eq!(sh("find /run/disk /run/checkout/target -mindepth 1"), "");
        });
    }
}
