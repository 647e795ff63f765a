//! How clients of etcd's API get at a master.

use super::PORT;
use crate::cli::Directories;
use crate::directories::Layout;
use anyhow::{Context, Result, anyhow, ensure};
use orlop_doctor::notes::{Note, Run};
use orlop_etcd::Role;
use orlop_grpc::{Client, Endpoint};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// A master on this machine.
#[derive(clap::Args, Debug)]
pub(crate) struct Place {
    /// Where its store listens [default: the address and the --store-port of its last start]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    #[command(flatten)]
    pub(super) directories: Directories,
}

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("roles").required(true).multiple(true)))]
pub(crate) struct CredentialsArgs {
    /// Name of the client
    name: String,
    /// It may read the keys that begin so
    #[arg(long, value_name = "PREFIX", group = "roles")]
    read: Vec<String>,
    /// It may read and write the keys that begin so
    #[arg(long, value_name = "PREFIX", group = "roles")]
    write: Vec<String>,
    /// The folder for ca.crt, client.crt and client.key
    #[arg(long, short, value_name = "DIR")]
    output: PathBuf,
    #[command(flatten)]
    place: Place,
}

impl Place {
    fn layout(&self) -> Result<Layout> {
        let layout = Layout::existing(&self.directories.data_dir)?;
        ensure!(
            layout.pki().join("admin.key").exists(),
            "{} is no master's; run this on a master, as root",
            layout.data().display()
        );
        ensure!(
            !layout.external_store().exists(),
            "the objects of this cluster are in an etcd; use etcdctl on that"
        );
        Ok(layout)
    }

    fn url(&self) -> Result<String> {
        if let Some(url) = &self.endpoint {
            return Ok(url.clone());
        }
        // Not the address in the kubeconfig: no master holds a virtual IP without a quorum.
        let run = Run::read(self.layout()?.data()).unwrap_or_default();
        let ip = run.own_api().map_or(Ipv4Addr::LOCALHOST.into(), |api| api.ip());
        Ok(format!("https://{}", SocketAddr::new(ip, run.store_port.unwrap_or(PORT))))
    }

    /// As the administrator.
    pub(super) fn client(&self) -> Result<Client> {
        let [ca, certificate, key] = files(&self.layout()?.pki(), "admin");
        let tls = super::etcd::tls(&ca, Some((&certificate, &key)))?;
        Endpoint::remote(&self.url()?, Some(&tls)).map(Client::of).map_err(|why| anyhow!("--endpoint: {why}"))
    }

    fn print(&self, directory: &Path, name: &str) -> Result<()> {
        let files = files(directory, name).map(|file| file.display().to_string());
        for (variable, value) in
            ["CACERT", "CERT", "KEY", "ENDPOINTS"].into_iter().zip(files.into_iter().chain([self.url()?]))
        {
            println!("export ETCDCTL_{variable}='{}'", value.replace('\'', r"'\''"));
        }
        Ok(())
    }
}

fn files(directory: &Path, name: &str) -> [PathBuf; 3] {
    ["ca.crt".to_owned(), format!("{name}.crt"), format!("{name}.key")].map(|file| directory.join(file))
}

pub(super) fn env(place: &Place) -> Result<()> {
    place.print(&place.layout()?.pki(), "admin")
}

pub(super) fn credentials(args: &CredentialsArgs) -> Result<()> {
    let roles = [(&args.read, false), (&args.write, true)]
        .map(|(all, writes)| all.iter().map(move |prefix| Role { prefix: prefix.clone(), writes }));
    let roles: Vec<String> = roles.into_iter().flatten().map(|role| role.to_string()).collect();
    ensure!(
        !roles.iter().any(|role| role.contains(',')),
        "a prefix cannot have a comma; give the flag once for each"
    );
    // The API would know the certificate, too, and must not take it for one of its users.
    let user = format!("{}{}", orlop_etcd::GROUP, args.name);
    let output = std::path::absolute(&args.output)?;
    orlop_pki::store_client(&args.place.layout()?.pki(), &output, &user, &roles.join(","))
        .context("no certificate was made")?;
    args.place.print(&output, "client")
}
