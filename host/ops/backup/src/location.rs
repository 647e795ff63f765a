//! Where backups are stored: a directory or an S3 bucket.

mod bucket;

use crate::Manifest;
use bucket::Bucket;
pub use bucket::S3Error;
use jiff::Timestamp;
use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
const PLAIN: &str = ".tar.zst";
const ENCRYPTED: &str = ".tar.zst.enc";
/// The files with the data of volumes are named after their backup, followed by this and their numbers.
pub(crate) const VOLUME_INFIX: &str = ".volume-";

/// An [`std::io::Error`] for a directory, or an [`S3Error`] for a bucket.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Fails if the disk of a directory is not mounted.
type MountCheck = Box<dyn Fn(&Path) -> std::io::Result<()> + Send + Sync>;

/// Returns how many more bytes of volumes a directory may receive.
type SpaceCheck = Box<dyn Fn(&Path) -> u64 + Send + Sync>;

/// A backup location is invalid or failed. Transient S3 errors have already been retried.
#[derive(Debug, thiserror::Error)]
pub enum LocationError {
    /// The URL has this unsupported scheme.
    #[error("a backup location must be a directory or s3://BUCKET/PREFIX, not {0}://")]
    Scheme(String),
    /// The path is invalid, for example empty.
    #[error("specify a directory for backups")]
    Path(#[source] std::io::Error),
    /// The bucket's configuration is invalid.
    #[error(transparent)]
    Bucket(#[from] S3Error),
    /// This location has no backups.
    #[error("there is no backup in {0}")]
    Empty(String),
    /// This location has backups of several clusters, so "the newest" is ambiguous.
    #[error("{0} has backups of several clusters; choose one from `orlop backup list {0}`")]
    SeveralClusters(String),
    /// Listing or downloading failed.
    #[error("cannot read {path}")]
    Read {
        /// The location or the backup.
        path: String,
        /// The cause.
        source: Cause,
    },
    /// Uploading failed.
    #[error("cannot write to {path}")]
    Write {
        /// The location.
        path: String,
        /// The cause.
        source: Cause,
    },
    /// Deleting failed.
    #[error("cannot remove {path}")]
    Remove {
        /// The backup.
        path: String,
        /// The cause.
        source: Cause,
    },
}

/// A backup in a location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `orlop-CLUSTER-TIME.tar.zst`, followed by `.enc` if it is encrypted. Both encryption formats use `.enc`, so that
    /// every release lists and prunes the same files.
    pub name: String,
    /// As in its [`Manifest`].
    pub cluster: String,
    /// As in its [`Manifest`].
    pub time: Timestamp,
    /// The file's size.
    pub bytes: u64,
}

impl Entry {
    pub(crate) fn of(manifest: &Manifest, is_encrypted: bool) -> Self {
        let cluster: String = manifest.cluster.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        let ending = if is_encrypted { ENCRYPTED } else { PLAIN };
        let name = format!("orlop-{cluster}-{}{ending}", manifest.time.strftime(TIME));
        Self { name, cluster, time: manifest.time, bytes: 0 }
    }

    /// Parses a file name. Returns `None` for unrelated files.
    fn named(name: &str, bytes: u64) -> Option<Self> {
        let stem = name.strip_prefix("orlop-")?;
        let (cluster, time) =
            stem.strip_suffix(PLAIN).or_else(|| stem.strip_suffix(ENCRYPTED))?.split_once('-')?;
        let time = jiff::civil::DateTime::strptime(TIME, time)
            .ok()?
            .to_zoned(jiff::tz::TimeZone::UTC)
            .ok()?
            .timestamp();
        let entry = Self { name: name.to_owned(), cluster: cluster.to_owned(), time, bytes };
        cluster.chars().all(|c| c.is_ascii_alphanumeric()).then_some(entry)
    }
}

enum Backend {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

/// A directory or bucket that stores backups.
pub struct Location {
    backend: Backend,
    text: String,
    mount_check: Option<MountCheck>,
    space_check: Option<SpaceCheck>,
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl Location {
    /// Opens a directory, or `s3://BUCKET/PREFIX` as configured by the standard `AWS_*` variables.
    ///
    /// # Errors
    /// Fails if `text` is neither, or if the variables are invalid.
    pub fn open(text: &str) -> Result<Self, LocationError> {
        let backend = match text.split_once("://") {
            Some(("s3", rest)) => Backend::Bucket(Box::new(Bucket::open(rest, |name| {
                std::env::var(name).ok().filter(|it| !it.is_empty())
            })?)),
            Some((scheme, _)) => return Err(LocationError::Scheme(scheme.to_owned())),
            None => Backend::Directory(std::path::absolute(text).map_err(LocationError::Path)?),
        };
        Ok(Self {
            backend,
            text: text.trim_end_matches('/').to_owned(),
            mount_check: None,
            space_check: None,
        })
    }

    /// Returns the location of a directory with an absolute path.
    #[must_use]
    pub fn directory(path: &Path) -> Self {
        let text = path.display().to_string();
        Self { backend: Backend::Directory(path.to_owned()), text, mount_check: None, space_check: None }
    }

    /// Makes a directory pass `check` before it is listed or written to. An unmounted disk looks like an empty location.
    #[must_use]
    pub fn with_mount_check(
        mut self,
        check: impl Fn(&Path) -> std::io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.mount_check = Some(Box::new(check));
        self
    }

    /// Makes a directory receive the data of volumes only while `spare_bytes` has room for it.
    #[must_use]
    pub fn with_space_check(mut self, spare_bytes: impl Fn(&Path) -> u64 + Send + Sync + 'static) -> Self {
        self.space_check = Some(Box::new(spare_bytes));
        self
    }

    pub(crate) fn ensure_space(&self, bytes: u64) -> Result<(), LocationError> {
        match (&self.backend, &self.space_check) {
            (Backend::Directory(directory), Some(spare_bytes)) if spare_bytes(directory) < bytes => {
                let source =
                    "that would put this node's disk under pressure; choose a location on another disk"
                        .into();
                Err(LocationError::Write { path: self.to_string(), source })
            }
            _ => Ok(()),
        }
    }

    fn ensure_mounted(&self) -> Result<(), Cause> {
        match (&self.backend, &self.mount_check) {
            (Backend::Directory(directory), Some(check)) => check(directory.as_path()).map_err(Cause::from),
            _ => Ok(()),
        }
    }

    /// Resolves the path of a backup, or of a location to its newest backup. Returns the location and the backup's
    /// name. A directory is searched only if it passes `mount_check`, because a mount point may hide old backups.
    ///
    /// # Errors
    /// Fails if the location has no backups, or has backups of several clusters.
    pub async fn find(
        text: &str,
        mount_check: fn(&Path) -> std::io::Result<()>,
    ) -> Result<(Self, String), LocationError> {
        let (directory, name) = text.rsplit_once('/').unwrap_or((".", text));
        if Path::new(text).is_file() || [PLAIN, ENCRYPTED].iter().any(|ending| name.ends_with(ending)) {
            return Ok((Self::open(&format!("{directory}/"))?, name.to_owned()));
        }
        let location = Self::open(text)?.with_mount_check(mount_check);
        let mut all = location.list().await?;
        let newest = all.pop().ok_or_else(|| LocationError::Empty(location.to_string()))?;
        if !all.iter().all(|other| other.cluster == newest.cluster) {
            return Err(LocationError::SeveralClusters(location.to_string()));
        }
        Ok((location, newest.name))
    }

    /// Lists the backups, oldest first.
    ///
    /// # Errors
    /// Fails if the location cannot be read.
    pub async fn list(&self) -> Result<Vec<Entry>, LocationError> {
        let mut all: Vec<Entry> =
            self.files().await?.iter().filter_map(|(name, bytes)| Entry::named(name, *bytes)).collect();
        all.sort_by_key(|entry| entry.time);
        Ok(all)
    }

    /// Lists the names and sizes of the files.
    async fn files(&self) -> Result<Vec<(String, u64)>, LocationError> {
        self.ensure_mounted().map_err(|source| LocationError::Read { path: self.to_string(), source })?;

        let files = match &self.backend {
            Backend::Bucket(bucket) => bucket.list().await.map_err(Cause::from),
            Backend::Directory(directory) if matches!(directory.try_exists(), Ok(false)) => Ok(Vec::new()),
            Backend::Directory(directory) => list_directory(directory).map_err(Cause::from),
        };
        files.map_err(|source| LocationError::Read { path: self.to_string(), source })
    }

    /// Removes the volume data of the selected backups, which need not exist themselves.
    pub(crate) async fn remove_volumes(
        &self,
        is_selected: impl Fn(&Entry) -> bool,
    ) -> Result<(), LocationError> {
        for (name, _) in self.files().await? {
            let backup = name.split_once(VOLUME_INFIX).and_then(|(backup, _)| Entry::named(backup, 0));
            if backup.is_some_and(|backup| is_selected(&backup)) {
                self.remove(&name).await?;
            }
        }
        Ok(())
    }

    /// Uploads a file atomically.
    pub(crate) async fn put(&self, name: &str, file: &Path) -> Result<(), LocationError> {
        self.ensure_mounted().map_err(|source| LocationError::Write { path: self.to_string(), source })?;

        let put = match &self.backend {
            Backend::Bucket(bucket) => bucket.put(name, file).await.map_err(Cause::from),
            Backend::Directory(directory) => {
                let (directory, name, file) = (directory.clone(), name.to_owned(), file.to_owned());
                let copy = move || {
                    orlop_durable::create_dir_all(&directory, 0o700)?;
                    let mut part =
                        orlop_durable::StagedFile::create(directory.join(name), orlop_durable::PRIVATE)?;
                    std::io::copy(&mut File::open(file)?, &mut part)?;
                    part.commit()
                };
                tokio::task::spawn_blocking(copy)
                    .await
                    .unwrap_or_else(|error| Err(error.into()))
                    .map_err(Cause::from)
            }
        };
        put.map_err(|source| LocationError::Write { path: self.to_string(), source })
    }

    /// Returns a local path to the backup. A remote backup is downloaded to `copy`.
    pub(crate) async fn get(&self, name: &str, copy: &Path) -> Result<PathBuf, LocationError> {
        let got = match &self.backend {
            Backend::Bucket(bucket) => {
                bucket.get(name, copy).await.map(|()| copy.to_owned()).map_err(Cause::from)
            }
            Backend::Directory(directory) => directory.join(name).canonicalize().map_err(Into::into),
        };
        got.map_err(|source| LocationError::Read { path: format!("{self}/{name}"), source })
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), LocationError> {
        let removed = match &self.backend {
            Backend::Bucket(bucket) => bucket.remove(name).await.map_err(Cause::from),
            Backend::Directory(directory) => fs::remove_file(directory.join(name)).map_err(Into::into),
        };
        removed.map_err(|source| LocationError::Remove { path: format!("{self}/{name}"), source })
    }

    /// Removes the oldest backups of the same cluster as `newest` until `keep` are left. Never removes `newest`,
    /// or those named in `spared`. If `newest` has no volumes, the backups that have some are kept and not counted. Returns the number removed.
    ///
    /// # Errors
    /// Fails if listing or deleting fails.
    pub(crate) async fn prune(
        &self,
        newest: &Entry,
        keep: usize,
        spared: &HashSet<String>,
    ) -> Result<usize, LocationError> {
        let mut others = self.list().await?;
        others.retain(|entry| entry.cluster == newest.cluster && entry.name != newest.name);

        let files = self.files().await?;
        let with_volumes: HashSet<&str> =
            files.iter().filter_map(|(name, _)| Some(name.split_once(VOLUME_INFIX)?.0)).collect();
        let has_volumes = with_volumes.contains(newest.name.as_str());
        others.retain(|entry| has_volumes || !with_volumes.contains(entry.name.as_str()));

        others.truncate((others.len() + 1).saturating_sub(keep.max(1)));
        others.retain(|entry| !spared.contains(&entry.name));
        for entry in &others {
            self.remove(&entry.name).await?;
        }
        if let Some(last) = others.last().filter(|_| has_volumes) {
            // This includes what interrupted backups have left, but not a backup that is being taken.
            self.remove_volumes(|of| {
                of.cluster == last.cluster
                    && of.time <= last.time
                    && of.name != newest.name
                    && !spared.contains(&of.name)
            })
            .await?;
        }
        Ok(others.len())
    }
}

/// Fails instead of omitting a file, because what is removed depends on what is listed.
fn list_directory(directory: &Path) -> std::io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        match entry.metadata() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            metadata => files.push((name, metadata?.len())),
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_old_backups_of_the_same_cluster_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let text = dir.path().to_str().unwrap();
        let name = |cluster: &str, day: u8| format!("orlop-{cluster}-2026010{day}T000000.000Z.tar.zst");
        let kept =
            [name("a", 2), name("a", 4), name("b", 1), "notes.txt".into(), "orlop-a-old.tar.zst".into()];
        for file in kept.iter().chain(&[name("a", 1), name("a", 3)]) {
            fs::write(dir.path().join(file), "").unwrap();
            fs::write(dir.path().join(format!("{file}.volume-0-00000")), "").unwrap();
        }
        // The backup that was just verified is kept, even if the clock was set back.
        let newest = Entry::named(&name("a", 2), 0).unwrap();
        assert_eq!(Location::open(text).unwrap().prune(&newest, 2, &HashSet::new()).await.unwrap(), 2);
        assert!(kept.iter().all(|file| dir.path().join(file).exists()));
        assert_eq!(
            fs::read_dir(text).unwrap().count(),
            2 * kept.len(),
            "volumes stay and go with their backups"
        );
        assert!(
            Location::find(text, |_| Ok(())).await.err().unwrap().to_string().contains("several clusters")
        );
        fs::remove_file(dir.path().join(name("b", 1))).unwrap();
        assert_eq!(Location::find(text, |_| Ok(())).await.unwrap().1, name("a", 4));
        assert!(Location::find(text, |_| Err(std::io::Error::other("not mounted"))).await.is_err());

        // A backup without volumes replaces only its own kind.
        fs::write(dir.path().join(name("a", 5)), "").unwrap();
        let newest = Entry::named(&name("a", 6), 0).unwrap();
        assert_eq!(Location::open(text).unwrap().prune(&newest, 1, &HashSet::new()).await.unwrap(), 1);
        assert!(dir.path().join(name("a", 2) + ".volume-0-00000").exists());
    }

    #[tokio::test]
    async fn an_unmounted_directory_is_neither_empty_nor_written_to() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("backups");
        let location = Location::open(directory.to_str().unwrap())
            .unwrap()
            .with_mount_check(|_| Err(std::io::Error::other("not mounted")));

        assert!(location.list().await.is_err());
        assert!(location.put("backup", Path::new("/dev/null")).await.is_err());
        assert!(!directory.exists());
    }
}
