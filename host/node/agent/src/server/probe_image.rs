//! `POST /probe-image`: builds and imports the image of `orlop doctor --probe`, and returns its name.
//!
//! The image holds this node's shim and its libraries, so it needs no registry and matches the node's architecture.

use super::Server;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use orlop_apimachinery::{ErrorChain, Status};
use orlop_container::RuntimeError;
use orlop_container::image::manifest::architecture;
use orlop_container::image::store::digest_of;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};
use tempfile::NamedTempFile;

const IMAGE: &str = "localhost/orlop-probe:latest";

#[derive(Debug, thiserror::Error)]
enum ProbeImageError {
    #[error("cannot build the image")]
    Build(#[from] io::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

pub(super) async fn import(State(server): State<Server>) -> Response {
    let Some(shim) = server.config.server.as_ref().map(|settings| settings.shim.clone()) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let imported = async {
        let archive =
            tokio::task::spawn_blocking(move || archive(&shim)).await.map_err(io::Error::other)??;
        Ok(server.runtime.import_image(archive.path().to_owned()).await?)
    };
    match imported.await {
        Ok(_) => IMAGE.into_response(),
        Err(ProbeImageError::Runtime(RuntimeError::Unimplemented(_))) => {
            StatusCode::NOT_FOUND.into_response()
        }
        Err(error) => {
            let status = Status::bad_request(ErrorChain(&error).to_string());
            (StatusCode::BAD_REQUEST, status.to_json()).into_response()
        }
    }
}

/// Writes the image in the format of `docker save`. The same files give the same image.
fn archive(shim: &Path) -> io::Result<NamedTempFile> {
    let mut layer = tar::Builder::new(Vec::new());
    append(&mut layer, "probe", &fs::read(shim)?)?;

    let mut directories = Vec::new();
    for library in libraries(shim)? {
        append(&mut layer, library.strip_prefix("/").unwrap_or(&library), &fs::read(&library)?)?;
        directories.extend(library.parent().map(|directory| directory.display().to_string()));
    }
    let layer = layer.into_inner()?;

    let config = json!({
        "architecture": architecture(),
        "os": "linux",
        "config": {
            "Entrypoint": ["/probe", "--probe"],
            "Env": [format!("LD_LIBRARY_PATH={}", directories.join(":"))],
        },
        "rootfs": {"type": "layers", "diff_ids": [digest_of(&layer)]},
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]);

    let mut archive = tar::Builder::new(NamedTempFile::new()?);
    append(&mut archive, "layer.tar", &layer)?;
    append(&mut archive, "config.json", config.to_string().as_bytes())?;
    append(&mut archive, "manifest.json", manifest.to_string().as_bytes())?;
    archive.into_inner()
}

/// Returns the dynamic loader and the shared libraries of a program, in the same way as `ldd`.
fn libraries(program: &Path) -> io::Result<Vec<PathBuf>> {
    let output = Command::new(program).env_clear().env("LD_TRACE_LOADED_OBJECTS", "1").output()?;
    let output = String::from_utf8_lossy(&output.stdout);
    let mut libraries: Vec<_> =
        output.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect();

    // Before version 2.34, glibc loads its DNS client at run time.
    if let Some(libc) = libraries.iter().find(|library| library.ends_with("libc.so.6")) {
        let resolver = ["libnss_dns.so.2", "libresolv.so.2"].map(|name| libc.with_file_name(name));
        libraries.extend(resolver.into_iter().filter(|library| library.exists()));
    }
    Ok(libraries)
}

fn append(
    archive: &mut tar::Builder<impl io::Write>,
    path: impl AsRef<Path>,
    content: &[u8],
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, path, content)
}
