//! The files that a volume's archive is split into, so that its size is limited neither by memory nor by one upload.
//!
//! Each is encrypted by itself. Its checksum is in the backup's archive, so segments cannot be exchanged or reordered.

use super::{SEGMENT_BYTES, VolumeError, Volumes};
use crate::cipher;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Write};
use tempfile::NamedTempFile;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) file: String,
    /// The size and the checksum before encryption.
    pub(super) bytes: u32,
    sha256: String,
}

fn checksum(data: &[u8]) -> String {
    hex::encode(digest(&SHA256, data))
}

impl Volumes<'_> {
    pub(super) async fn store(&self, file: String, data: Vec<u8>) -> Result<Segment, VolumeError> {
        let ((mut out, copy), secret) =
            (NamedTempFile::new_in(self.work)?.into_parts(), self.secret.cloned());
        let write = tokio::task::spawn_blocking(move || {
            match &secret {
                Some(secret) => cipher::encrypt(secret, &*data, out)?,
                None => out.write_all(&data)?,
            }
            let bytes = data.len().try_into().map_err(io::Error::other)?;
            Ok::<_, VolumeError>(Segment { file, bytes, sha256: checksum(&data) })
        });
        let segment = write.await.map_err(io::Error::from)??;
        self.location.ensure_space(segment.bytes.into())?;
        self.location.put(&segment.file, &copy).await?;
        Ok(segment)
    }

    pub(super) async fn load(&self, segment: &Segment) -> Result<Vec<u8>, VolumeError> {
        let copy = NamedTempFile::new_in(self.work)?;
        let file = File::open(self.location.get(&segment.file, copy.path()).await?)?;
        let (secret, segment) = (self.secret.cloned(), segment.clone());
        let read = tokio::task::spawn_blocking(move || {
            // The key has opened the backup's archive, so it is not the cause of a failure.
            let damaged = || VolumeError::Damaged(segment.file.clone());
            let plain = match &secret {
                Some(secret) => cipher::decrypt(secret, file).map_err(|_| damaged())?,
                None => Box::new(file),
            };

            let mut data = Vec::new();
            match plain.take(SEGMENT_BYTES as u64 + 1).read_to_end(&mut data) {
                Ok(_) if checksum(&data) == segment.sha256 => Ok(data),
                Err(error) if error.raw_os_error().is_some() => Err(error.into()),
                _ => Err(damaged()),
            }
        });
        read.await.map_err(io::Error::from)?
    }
}
