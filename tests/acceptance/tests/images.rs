//! Images and backups against real software: containerd, docker-registry, MinIO and rclone.

mod buckets;
mod registry;
mod trees;

use anyhow::Result;
use orlop_tests::succeed;
use std::path::Path;
use std::process::Command;

/// Writes a self-signed certificate for 127.0.0.1 and its key, the way most guides do.
fn self_signed(certificate: &Path, key: &Path) -> Result<()> {
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=test"]);
    openssl.args(["-addext", "subjectAltName=IP:127.0.0.1", "-out"]).arg(certificate).arg("-keyout").arg(key);
    succeed(&mut openssl).map(drop)
}
