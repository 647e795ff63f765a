//! Where backups lie: a folder, or a bucket of S3.

mod bucket;

use crate::Manifest;
use anyhow::{Context, Result, bail, ensure};
use bucket::Bucket;
use jiff::Timestamp;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
const PLAIN: &str = ".tar.zst";
const ENCRYPTED: &str = ".tar.zst.enc";

/// A backup on a shelf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `orlop-CLUSTER-TIME.tar.zst`, and `.enc` where it is encrypted.
    pub name: String,
    /// As in its [`Manifest`].
    pub cluster: String,
    /// The same.
    pub time: Timestamp,
    /// Its size.
    pub bytes: u64,
}

impl Entry {
    pub(crate) fn of(manifest: &Manifest, is_encrypted: bool) -> Self {
        let cluster: String = manifest.cluster.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        let ending = if is_encrypted { ENCRYPTED } else { PLAIN };
        let name = format!("orlop-{cluster}-{}{ending}", manifest.time.strftime(TIME));
        Self { name, cluster, time: manifest.time, bytes: 0 }
    }

    /// `None` for a file that somebody else has put there.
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

enum Place {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

/// See the module.
pub struct Shelf {
    place: Place,
    said: String,
}

impl std::fmt::Display for Shelf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.said)
    }
}

impl Shelf {
    /// A folder, or `s3://BUCKET/PREFIX` with the rest in the usual variables `AWS_*`.
    ///
    /// # Errors
    /// Where it is neither.
    pub fn open(said: &str) -> Result<Self> {
        let place = match said.split_once("://") {
            Some(("s3", rest)) => Place::Bucket(Box::new(Bucket::open(rest, |name| {
                std::env::var(name).ok().filter(|it| !it.is_empty())
            })?)),
            Some((scheme, _)) => {
                bail!("backups lie in a folder or in s3://BUCKET/PREFIX, not in {scheme}://")
            }
            None => Place::Directory(std::path::absolute(said).context("name a folder for backups")?),
        };
        Ok(Self { place, said: said.trim_end_matches('/').to_owned() })
    }

    /// One backup, or the newest on a shelf: the shelf and its name there.
    ///
    /// # Errors
    /// Where there is none, or the shelf has those of several clusters.
    pub async fn find(said: &str) -> Result<(Self, String)> {
        let (directory, name) = said.rsplit_once('/').unwrap_or((".", said));
        if Path::new(said).is_file() || [PLAIN, ENCRYPTED].iter().any(|ending| name.ends_with(ending)) {
            return Ok((Self::open(&format!("{directory}/"))?, name.to_owned()));
        }
        let shelf = Self::open(said)?;
        let mut all = shelf.list().await?;
        let newest = all.pop().with_context(|| format!("there is no backup in {shelf}"))?;
        ensure!(
            all.iter().all(|other| other.cluster == newest.cluster),
            "{shelf} has backups of several clusters; name one, as `orlop backup list {shelf}` shows them"
        );
        Ok((shelf, newest.name))
    }

    /// Whether it is on other people's disks, as far as is known here.
    #[must_use]
    pub const fn is_remote(&self) -> bool {
        matches!(self.place, Place::Bucket(_))
    }

    /// The oldest first.
    ///
    /// # Errors
    /// Where the shelf cannot be read.
    pub async fn list(&self) -> Result<Vec<Entry>> {
        let files = match &self.place {
            Place::Bucket(bucket) => bucket.list().await,
            Place::Directory(directory) if matches!(directory.try_exists(), Ok(false)) => Ok(Vec::new()),
            Place::Directory(directory) => fs::read_dir(directory).map_err(Into::into).map(|all| {
                let one =
                    |it: fs::DirEntry| Some((it.file_name().into_string().ok()?, it.metadata().ok()?.len()));
                all.flatten().filter_map(one).collect()
            }),
        };
        let files = files.with_context(|| format!("cannot read {self}"))?;
        let mut all: Vec<Entry> =
            files.iter().filter_map(|(name, bytes)| Entry::named(name, *bytes)).collect();
        all.sort_by_key(|entry| entry.time);
        Ok(all)
    }

    /// It is there whole, or not at all.
    pub(crate) async fn put(&self, name: &str, file: &Path) -> Result<()> {
        let put = match &self.place {
            Place::Bucket(bucket) => bucket.put(name, file).await,
            Place::Directory(directory) => {
                let (directory, name, file) = (directory.clone(), name.to_owned(), file.to_owned());
                let copy = move || {
                    orlop_durable::create_dir_all(&directory, 0o700)?;
                    let mut part =
                        orlop_durable::StagedFile::create(directory.join(name), orlop_durable::PRIVATE)?;
                    std::io::copy(&mut File::open(file)?, &mut part)?;
                    Ok(part.commit()?)
                };
                tokio::task::spawn_blocking(copy).await?
            }
        };
        put.with_context(|| format!("cannot write to {self}"))
    }

    /// A file with the backup: `copy`, where it is not on this machine.
    pub(crate) async fn get(&self, name: &str, copy: &Path) -> Result<PathBuf> {
        let got = match &self.place {
            Place::Bucket(bucket) => bucket.get(name, copy).await.map(|()| copy.to_owned()),
            Place::Directory(directory) => directory.join(name).canonicalize().map_err(Into::into),
        };
        got.with_context(|| format!("cannot read {self}/{name}"))
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<()> {
        let removed = match &self.place {
            Place::Bucket(bucket) => bucket.remove(name).await,
            Place::Directory(directory) => fs::remove_file(directory.join(name)).map_err(Into::into),
        };
        removed.with_context(|| format!("cannot remove {self}/{name}"))
    }

    /// Removes the oldest backups of the cluster of `newest` until `keep` are left, and never that one. Returns how many.
    ///
    /// # Errors
    /// Where the shelf refuses.
    pub async fn prune(&self, newest: &Entry, keep: usize) -> Result<usize> {
        let mut others = self.list().await?;
        others.retain(|entry| entry.cluster == newest.cluster && entry.name != newest.name);
        others.truncate((others.len() + 1).saturating_sub(keep.max(1)));
        for entry in &others {
            self.remove(&entry.name).await?;
        }
        Ok(others.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_old_backups_of_the_same_cluster_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let said = dir.path().to_str().unwrap();
        let name = |cluster: &str, day: u8| format!("orlop-{cluster}-2026010{day}T000000.000Z.tar.zst");
        let kept =
            [name("a", 2), name("a", 4), name("b", 1), "notes.txt".into(), "orlop-a-old.tar.zst".into()];
        for file in kept.iter().chain(&[name("a", 1), name("a", 3)]) {
            fs::write(dir.path().join(file), "").unwrap();
        }
        // A clock that was set back does not cost the backup that was just verified.
        let newest = Entry::named(&name("a", 2), 0).unwrap();
        assert_eq!(Shelf::open(said).unwrap().prune(&newest, 2).await.unwrap(), 2);
        assert!(kept.iter().all(|file| dir.path().join(file).exists()));
        assert!(Shelf::find(said).await.err().unwrap().to_string().contains("several clusters"));
        fs::remove_file(dir.path().join(name("b", 1))).unwrap();
        assert_eq!(Shelf::find(said).await.unwrap().1, name("a", 4));
    }
}
