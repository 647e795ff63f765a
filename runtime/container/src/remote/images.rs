//! Implements CRI's ImageService for the remote driver.

use super::{QUERY_TIMEOUT, RemoteRuntime, UNLIMITED_TIMEOUT, decode, encode, wire};
use crate::cri::*;
use crate::image::pull::verify_config;
use crate::image::reference::{ImageName, is_digest};
use crate::image::space::Space;
use crate::runc::{blocking, now};
use async_trait::async_trait;
use orlop_apimachinery::ErrorChain;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How often the free space is read during a pull.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// What the disk may lose while the runtime only checks that an image is unchanged.
const SPACE_FOR_CHECK: Space = Space { bytes: 16 << 20, inodes: 1000 };

/// Builds a request with the fully qualified name, which CRI-O would otherwise guess.
fn request(image: &ImageSpec) -> Result<wire::ImageRequest> {
    let is_id = image.image.starts_with("sha256:") || is_digest(&format!("sha256:{}", image.image));
    let name = if is_id { image.image.clone() } else { ImageName::parse(&image.image)?.to_string() };
    Ok(wire::ImageRequest {
        image: Some(encode::image(ImageSpec { image: name, ..image.clone() })),
        auth: None,
    })
}

impl RemoteRuntime {
    fn image(
        &self,
        wire::Image { id, repo_tags, repo_digests, size, uid, username, pinned }: wire::Image,
    ) -> Image {
        let is_sandbox = ImageName::parse(&self.facts.sandbox_image)
            .is_ok_and(|name| repo_tags.contains(&name.to_string()));
        // An image without a digest was imported, and could not be pulled again.
        let is_imported = repo_digests.is_empty();
        let pinned = pinned || is_sandbox || is_imported;
        let used_at = *self.used.lock().entry(id.clone()).or_insert_with(now);
        Image {
            id,
            repo_tags,
            repo_digests,
            size,
            uid: uid.map(|uid| uid.value),
            username,
            pinned,
            is_imported,
            used_at,
            foreign_platform: None,
        }
    }

    /// Runs a pull, and cancels it if it reaches the reserve. CRI has no way to limit the size of an image.
    async fn within_reserve<T>(&self, image: &ImageSpec, pull: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(directory) = self.image_directory().await else { return pull.await };

        let mut limit = self.config.reserve.limit(&directory);
        if self.image_status(image).await?.is_some() {
            // A container with the pull policy `Always` must restart on a nearly full disk.
            limit = limit.allowing(SPACE_FOR_CHECK)?;
        }

        let mut pull = std::pin::pin!(pull);
        loop {
            limit.check()?;
            if let Ok(pulled) = tokio::time::timeout(SPACE_CHECK_INTERVAL, &mut pull).await {
                return pulled;
            }
        }
    }
}

#[async_trait]
impl ImageService for RemoteRuntime {
    async fn list_images(&self, filter: Option<ImageSpec>) -> Result<Vec<Image>> {
        if let Some(wanted) = filter {
            return Ok(self.image_status(&wanted).await?.into_iter().collect());
        }
        let wire::Images { images } = self.call_within("ListImages", &(), QUERY_TIMEOUT).await?;
        // This includes the containers of other owners, which the node does not see.
        let wire::ListContainersResponse { containers } =
            self.call_within("ListContainers", &(), QUERY_TIMEOUT).await?;
        let used: HashSet<String> =
            containers.into_iter().flat_map(|c| [c.image_ref, c.image.unwrap_or_default().image]).collect();
        Ok(images
            .into_iter()
            .map(|i| self.image(wire::Image { pinned: i.pinned || used.contains(&i.id), ..i }))
            .collect())
    }

    async fn image_status(&self, image: &ImageSpec) -> Result<Option<Image>> {
        let wire::Images { mut images } = self.call("ImageStatus", &request(image)?).await?;
        Ok(images.pop().map(|image| self.image(image)))
    }

    /// Only a pull records a digest for the repository.
    fn is_imported_as(&self, image: &Image, name: &ImageName) -> bool {
        let prefix = name.with_digest("");
        !image.repo_digests.iter().any(|digest| digest.starts_with(&prefix))
    }

    async fn pull_image(&self, image: &ImageSpec, auth: Option<AuthConfig>) -> Result<String> {
        let name = ImageName::parse(&image.image)?;
        let auth = auth.or_else(|| self.config.registries.credentials_of(&name));
        let auth = auth.map(|AuthConfig { username, password, auth, identity_token, registry_token }| {
            wire::AuthConfig { username, password, auth, identity_token, registry_token }
        });
        let request = wire::ImageRequest { auth, ..request(image)? };

        let pull = async {
            let pulled = self.call_within("PullImage", &request, UNLIMITED_TIMEOUT).await;
            pulled.map(|wire::Text { text }| text).map_err(|e| RuntimeError::ImagePull {
                image: name.to_string(),
                message: ErrorChain(&e).to_string(),
            })
        };
        self.within_reserve(image, pull).await
    }

    /// containerd downloads nothing that it has, so a registry only has to claim the digest of an image on the node.
    async fn verify_source(&self, image: &ImageSpec, id: &str, auth: Option<AuthConfig>) -> Result<()> {
        verify_config(&self.config.registries, &ImageName::parse(&image.image)?, id, auth).await
    }

    async fn import_image(&self, archive: PathBuf) -> Result<Vec<String>> {
        if self.facts.version.runtime_name != "containerd" {
            return Err(RuntimeError::Unimplemented("an import other than by `podman load`"));
        }
        let socket = self.config.socket.clone();
        let names = blocking(move || import(&socket, &archive)).await?;
        // The images appear in containerd's CRI service after a short delay.
        let until = Instant::now() + QUERY_TIMEOUT;
        for name in &names {
            while matches!(self.image_status(&ImageSpec::new(name)).await, Ok(None)) && Instant::now() < until
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(names)
    }

    async fn remove_image(&self, image: &ImageSpec) -> Result<()> {
        self.used.lock().remove(&image.image);
        self.call("RemoveImage", &request(image)?).await
    }

    async fn image_fs_info(&self) -> Result<ImageFsInfo> {
        let answer: wire::ImageFsInfoResponse = self.call("ImageFsInfo", &()).await?;
        let first = |all: Vec<_>| all.into_iter().next().map(decode::filesystem).unwrap_or_default();
        Ok(ImageFsInfo {
            image_filesystem: first(answer.image_filesystems),
            container_filesystem: first(answer.container_filesystems),
        })
    }

    async fn image_directory(&self) -> Option<PathBuf> {
        self.image_fs_info()
            .await
            .ok()
            .map(|info| info.image_filesystem.mountpoint)
            .filter(|directory| directory.is_dir())
    }
}

/// Imports through containerd's `ctr`, because CRI has no import call. Blocks.
fn import(socket: &Path, archive: &Path) -> Result<Vec<String>> {
    let file = std::fs::File::open(archive)
        .map_err(|e| RuntimeError::io(format!("open {}", archive.display()), e))?;
    let failed = |e| RuntimeError::io("run ctr, which comes with containerd", e);
    let mut ctr = Command::new("ctr");
    ctr.arg("--address").arg(socket).args(["--namespace", "k8s.io", "images", "import"]);
    // From containerd 2 on, ctr imports through the daemon by default, and then prints only truncated names.
    // Before 1.7 it has no such flag.
    let help = Command::new("ctr").args(["images", "import", "--help"]).output().map_err(failed)?;
    if String::from_utf8_lossy(&help.stdout).split_whitespace().any(|word| word == "--local") {
        ctr.arg("--local");
    }
    ctr.arg("-");
    let mut child =
        ctr.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let stdin = child.stdin.take();
    // If the archive cannot be read, the input ends early and ctr reports the error.
    std::thread::spawn(move || {
        std::io::copy(&mut crate::image::unpack::decompress(file).ok()?, &mut stdin?).ok()
    });
    let out = child.wait_with_output().map_err(failed)?;
    if !out.status.success() {
        return Err(RuntimeError::InvalidImage(String::from_utf8_lossy(&out.stderr).trim().to_owned()));
    }
    let said = String::from_utf8_lossy(&out.stdout);
    Ok(said
        .lines()
        .filter_map(|line| line.strip_prefix("unpacking ")?.split(' ').next())
        .map(str::to_owned)
        .collect())
}
