//! Builds the images: one Debian base layer, and a layer on it for each program from conda-forge or PyPI.

use anyhow::Result;
use orlop_tests::install::{apt, cached, conda};
use orlop_tests::{repository, succeed};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Go programs that each get an image. Debian's Prometheus is built without Kubernetes service discovery.
const CONDA_PROGRAMS: [&str; 3] = ["coredns", "prometheus", "traefik"];

/// The directory with the programs from conda-forge.
pub(crate) fn conda_bin() -> Result<PathBuf> {
    Ok(conda("software-conda-1", &[&CONDA_PROGRAMS[..], &["kubernetes-helm"]].concat())?.join("bin"))
}

/// Returns an OCI archive with the images `example.test/NAME:1`: `debian`, `python` and [`CONDA_PROGRAMS`].
pub(crate) fn archive() -> Result<PathBuf> {
    let directory = cached("software-images-1", |directory| {
        apt(&["mmdebstrap", "python3-pip"])?;
        let layout = Layout(directory.join("layout"));
        fs::create_dir_all(layout.0.join("blobs/sha256"))?;
        let base = layout.blob(&scripted_layer("debian")?, "layer.v1.tar")?;
        let python = layout.blob(&scripted_layer("python")?, "layer.v1.tar")?;
        let mut images = vec![layout.image("debian", &[&base])?, layout.image("python", &[&base, &python])?];
        for program in CONDA_PROGRAMS {
            let path = directory.join(program);
            let mut tar = tar::Builder::new(File::create(&path)?);
            tar.append_path_with_name(conda_bin()?.join(program), format!("usr/local/bin/{program}"))?;
            tar.finish()?;
            images.push(layout.image(program, &[&base, &layout.blob(&path, "layer.v1.tar")?])?);
            fs::remove_file(path)?;
        }
        fs::write(layout.0.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
        fs::write(layout.0.join("index.json"), json!({"schemaVersion": 2, "manifests": images}).to_string())?;
        let mut tar = Command::new("tar");
        tar.arg("-cf").arg(directory.join("images.tar")).args(["oci-layout", "index.json", "blobs"]);
        succeed(tar.current_dir(&layout.0))?;
        Ok(fs::remove_dir_all(layout.0)?)
    })?;
    Ok(directory.join("images.tar"))
}

/// The layer that the script `NAME.sh` builds.
fn scripted_layer(name: &str) -> Result<PathBuf> {
    let script = repository().join(format!("tests/acceptance/tests/software/{name}.sh"));
    let build = |directory: &Path| succeed(Command::new(script).arg(directory)).map(drop);
    Ok(cached(&format!("software-{name}-1"), build)?.join("layer.tar"))
}

/// The directory of an OCI image layout. Its methods return descriptors.
struct Layout(PathBuf);

impl Layout {
    fn blob(&self, file: &Path, kind: &str) -> Result<Value> {
        let digest = hex::encode(Sha256::digest(fs::read(file)?));
        let size = fs::copy(file, self.0.join("blobs/sha256").join(&digest))?;
        let media_type = format!("application/vnd.oci.image.{kind}");
        Ok(json!({"mediaType": media_type, "digest": format!("sha256:{digest}"), "size": size}))
    }

    fn document(&self, value: &Value, kind: &str) -> Result<Value> {
        let file = self.0.join("document.json");
        fs::write(&file, value.to_string())?;
        self.blob(&file, kind)
    }

    fn image(&self, name: &str, layers: &[&Value]) -> Result<Value> {
        let path =
            "PATH=/opt/python/bin:/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        let digests: Vec<&Value> = layers.iter().map(|layer| &layer["digest"]).collect();
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }, "os": "linux",
            "config": {"Env": [path, "PYTHONPATH=/opt/python", "PYTHONUNBUFFERED=1"]},
            "rootfs": {"type": "layers", "diff_ids": digests},
        });
        let manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": self.document(&config, "config.v1+json")?, "layers": layers,
        });
        let mut descriptor = self.document(&manifest, "manifest.v1+json")?;
        descriptor["annotations"] = json!({"io.containerd.image.name": format!("example.test/{name}:1")});
        Ok(descriptor)
    }
}
