//! Provides Orlop's pod network to a runtime that has none, by installing a CNI plugin and serving its calls.
//!
//! The plugin is a copy of `orlop-shim`, whose `cni` module documents the protocol.

use crate::cri::{PodKey, PodNetwork, PortMapping, Protocol, Result, RuntimeError};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

/// The runtime uses the first file by name.
const NETWORK: &str = "99-orlop.conflist";
/// The maximum request size in bytes.
const MAX_REQUEST_BYTES: u64 = 4 << 20;

/// The runtime's CNI directories.
pub(super) struct Directories<'a> {
    pub(super) bin_dir: &'a Path,
    pub(super) networks: &'a Path,
    pub(super) owner: &'a str,
}

impl Directories<'_> {
    fn plugin(&self) -> String {
        format!("orlop-{}", self.owner)
    }

    pub(super) fn foreign(&self) -> Option<PathBuf> {
        let files = fs::read_dir(self.networks).ok()?.flatten().map(|entry| entry.path());
        let is_network = |file: &PathBuf| {
            file.extension().is_some_and(|end| ["conf", "conflist", "json"].iter().any(|known| end == *known))
        };
        files.filter(is_network).filter(|file| !file.ends_with(NETWORK)).min()
    }

    /// Returns the plugin that our configuration file currently names.
    fn installed(&self) -> Option<String> {
        let network: Value = serde_json::from_slice(&fs::read(self.networks.join(NETWORK)).ok()?).ok()?;
        network["plugins"][0]["type"].as_str().map(str::to_owned)
    }

    pub(super) fn install(&self, shim: &Path, socket: &Path) -> Result<UnixListener> {
        let served = self
            .installed()
            .and_then(|plugin| fs::read_link(self.bin_dir.join(plugin).with_extension("sock")).ok());
        if served.is_some_and(|socket| std::os::unix::net::UnixStream::connect(socket).is_ok()) {
            return Err(RuntimeError::FailedPrecondition(
                "another node already provides the pod network for this runtime: stop that node, or use --runtime runc".to_owned(),
            ));
        }
        let program = self.bin_dir.join(self.plugin());
        let network = json!({"cniVersion": "0.3.1", "name": "orlop", "plugins": [{"type": self.plugin(), "capabilities": {"portMappings": true}}]});
        let install = || -> io::Result<_> {
            let listener = orlop_grpc::listen(socket)?;
            replace(&program, |to| fs::copy(shim, to).map(drop))?;
            replace(&program.with_extension("sock"), |to| std::os::unix::fs::symlink(socket, to))?;
            // A power failure can leave an empty file.
            let loopback = self.bin_dir.join("loopback");
            if !fs::metadata(&loopback).is_ok_and(|found| found.len() > 0) {
                replace(&loopback, |to| fs::hard_link(&program, to))?;
            }
            replace(&self.networks.join(NETWORK), |to| fs::write(to, format!("{network:#}\n")))?;
            Ok(listener)
        };
        install().map_err(|e| {
            RuntimeError::io(
                format!(
                    "install the pod network in {} and {}",
                    self.bin_dir.display(),
                    self.networks.display()
                ),
                e,
            )
        })
    }

    /// Keeps `loopback`, because another network may now depend on it.
    pub(super) fn uninstall(&self) -> Result<()> {
        let program = self.bin_dir.join(self.plugin());
        let network = (self.installed() == Some(self.plugin())).then(|| self.networks.join(NETWORK));
        let mut files = network
            .into_iter()
            .chain([program.with_extension("sock"), program])
            .filter(|file| file.symlink_metadata().is_ok());
        files.try_for_each(|file| {
            fs::remove_file(&file).map_err(|e| RuntimeError::io(format!("remove {}", file.display()), e))
        })
    }
}

fn replace(file: &Path, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    let fresh = file.with_extension("new");
    let _ = fs::remove_file(&fresh);
    write(&fresh)?;
    orlop_durable::rename(fresh, file)
}

/// Serves until it is dropped.
pub(super) async fn serve(listener: UnixListener, network: Arc<dyn PodNetwork>) {
    let mut requests = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(requests.spawn(answer(stream, network.clone()))),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        while requests.try_join_next().is_some() {}
    }
}

async fn answer(mut stream: UnixStream, network: Arc<dyn PodNetwork>) -> io::Result<()> {
    let mut request = String::new();
    (&mut stream).take(MAX_REQUEST_BYTES).read_to_string(&mut request).await?;
    let [command, id, netns, args, config] = request.splitn(5, '\n').collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    let arg = |name| args.split(';').find_map(|arg| arg.strip_prefix(name)).unwrap_or_default().to_owned();
    let pod = PodKey {
        namespace: arg("K8S_POD_NAMESPACE="),
        name: arg("K8S_POD_NAME="),
        uid: arg("K8S_POD_UID="),
        sandbox_id: id.to_owned(),
    };
    let done = match command {
        "ADD" => network.attach(&pod, Path::new(netns), &ports(&serde_json::from_str(config)?)).await,
        "DEL" => network.detach(&pod, Path::new(netns)).await.map(|()| Vec::new()),
        _ => Ok(Vec::new()),
    };
    let answer = match done {
        Ok(addresses) => {
            let ip = |ip: &std::net::IpAddr| {
                let (version, bits) = if ip.is_ipv4() { ("4", 32) } else { ("6", 128) };
                json!({"version": version, "interface": 0, "address": format!("{ip}/{bits}")})
            };
            let ips: Value = addresses.iter().map(ip).collect();
            format!(
                "+{}",
                json!({"cniVersion": "0.3.1", "interfaces": [{"name": "eth0", "sandbox": netns}], "ips": ips})
            )
        }
        Err(error) => format!("-{}", json!({"code": 11, "msg": error.to_string()})),
    };
    stream.write_all(answer.as_bytes()).await
}

fn ports(config: &Value) -> Vec<PortMapping> {
    let port = |mapping: &Value| {
        // containerd capitalizes the field names.
        let field = |name| {
            mapping
                .as_object()?
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
                .map(|(_, value)| value)
        };
        let number = |name| u16::try_from(field(name)?.as_u64()?).ok();
        let protocol = match field("protocol")?.as_str()? {
            "udp" => Protocol::Udp,
            "sctp" => Protocol::Sctp,
            _ => Protocol::Tcp,
        };
        let host_ip = field("hostIP").and_then(|ip| ip.as_str()?.parse().ok());
        Some(PortMapping {
            protocol,
            container_port: number("containerPort")?,
            host_port: number("hostPort")?,
            host_ip,
        })
    };
    config["runtimeConfig"]["portMappings"].as_array().into_iter().flatten().filter_map(port).collect()
}
