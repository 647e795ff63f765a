//! The steps with which a master validates its flags before it starts. They change nothing on the host.

use super::settings::ClusterSettings;
use crate::directories::Layout;
use crate::flags::{Component, NodeArgs, ServerArgs};
use crate::policy_files::PolicyFiles;
use anyhow::{Context, Result, bail, ensure};
use orlop_apiserver::{ApiServer, Config};
use orlop_doctor::{Code, Ranges};
use orlop_network::Mode;
use orlop_plugin_manager::PluginSystem;
use orlop_policy_file::PolicyFile;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};

/// Checks the flags that depend on neither the cluster nor the data directory.
pub(super) fn flags(args: &ServerArgs) -> Result<()> {
    for (flag, directory) in
        [("--policies", &args.policies), ("--cluster-manifests", &args.cluster_manifests)]
    {
        if let Some(missing) = directory.as_ref().filter(|directory| !directory.is_dir()) {
            bail!("{flag} {}: no such directory", missing.display());
        }
    }

    leader_election(args)?;

    let mut ports = vec![args.listen.port()];
    if args.store.etcd.is_given() {
        args.store.etcd.cluster()?;
    } else {
        ports.push(args.peer_port);
    }
    let kubelet_port = args.node.kubelet_port;
    ensure!(
        kubelet_port == 0 || !ports.contains(&kubelet_port),
        "--kubelet-port {kubelet_port} is also the port of --listen or --peer-port"
    );
    Ok(())
}

fn leader_election(args: &ServerArgs) -> Result<()> {
    // Otherwise two masters lead at once, or the leader cannot keep its lease.
    ensure!(
        args.leader_elect_lease_duration > args.leader_elect_renew_deadline
            && args.leader_elect_renew_deadline > args.leader_elect_retry_period
            && !args.leader_elect_retry_period.is_zero(),
        "--leader-elect-lease-duration must be longer than --leader-elect-renew-deadline, which must be longer than \
         --leader-elect-retry-period, which must not be zero"
    );
    Ok(())
}

pub(super) fn node_ip(args: &NodeArgs) -> Result<()> {
    if let Some(ip) = args.node_ip.filter(|ip| ip.is_unspecified() || ip.is_multicast()) {
        bail!("--node-ip {ip} is not the address of a host; remove the flag to detect the address");
    }
    Ok(())
}

pub(super) fn node_ports(args: &NodeArgs) -> Result<()> {
    ensure!(
        args.nodeport_addresses.is_empty() || args.runs(Component::Proxy),
        "--nodeport-addresses has no effect with --disable proxy; set it on the proxy that replaces Orlop's"
    );
    Ok(())
}

/// Checks that the host has the address of `--listen`.
pub(super) fn listen_address(listen: SocketAddr) -> Result<()> {
    // During a dry run, the running master may hold the port.
    let mut any_port = listen;
    any_port.set_port(0);

    if TcpListener::bind(any_port).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
        bail!("--listen {listen}: this host does not have that address; use one of its own, or 0.0.0.0");
    }
    Ok(())
}

pub(super) fn virtual_ip(args: &ServerArgs, cluster: &ClusterSettings, node_ip: IpAddr) -> Result<()> {
    let Some(ip) = cluster.virtual_ip.map(IpAddr::V4) else { return Ok(()) };

    let is_unusable = ip == node_ip || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast();
    ensure!(
        !is_unusable && args.listen.ip().is_unspecified(),
        "the virtual IP {ip} must be an unused address on the masters' network, and --listen must use all addresses"
    );
    Ok(())
}

/// Rejects overlapping ranges for a new cluster. An existing one cannot change them, so it starts with a warning.
pub(super) fn ranges(
    args: &ServerArgs,
    cluster: &ClusterSettings,
    node_ip: IpAddr,
    creates_cluster: bool,
) -> Result<()> {
    let ranges = Ranges {
        pods: &cluster.cluster_cidr.to_string(),
        services: &cluster.service_cidr.to_string(),
        has_pod_network: cluster.network != Mode::None,
    };
    let mut addresses = vec![("this node's address".to_owned(), node_ip)];
    addresses.extend(cluster.virtual_ip.map(|ip| ("the virtual IP".to_owned(), IpAddr::V4(ip))));

    for overlap in ranges.overlaps(&addresses) {
        if creates_cluster {
            bail!(Code::FlagsConflict.error(format!(
                "{overlap}; choose another --cluster-cidr or --service-cidr, because they cannot be changed later"
            )));
        }
        tracing::warn!(overlap, "the cluster's address ranges overlap; some addresses may be unreachable");
    }

    let all = cluster.cluster_cidr.ipv4;
    if let Some(own) = args.pod_cidr.filter(|own| creates_cluster && !all.contains(own)) {
        bail!(Code::FlagsConflict.error(format!("--pod-cidr {own} is not within --cluster-cidr {all}")));
    }
    Ok(())
}

/// Returns the policy files that must be valid, as handles that write nothing. A real start can fall back to the last valid
/// version of a file.
pub(super) fn policy_files(args: &ServerArgs, layout: &Layout) -> PolicyFiles {
    let files = PolicyFiles::new(args.policies.as_deref(), layout);
    let required = |file: &PolicyFile| match file.last_valid() {
        Ok(Some(_)) if !args.node.dry_run => PolicyFile::default(),
        _ => file.without_copy(),
    };
    PolicyFiles {
        authorization: required(&files.authorization),
        plugins: required(&files.plugins),
        scheduler: PolicyFile::default(),
    }
}

pub(super) fn plugin_policy(args: &ServerArgs, file: &PolicyFile) -> Result<()> {
    PluginSystem::validate_policy(file.clone()).context("cannot use plugins.yaml")?;

    // A real start tries the plugins later, together with the PluginPolicy object.
    if args.node.dry_run {
        let precompiled = crate::embedded::get().precompiled;
        PluginSystem::try_policy(file, crate::embedded::plugins()?, precompiled)
            .context("cannot use plugins.yaml")?;
    }
    Ok(())
}

/// Returns the API server's settings for authentication, authorization and audit logging, whose files are valid.
pub(super) fn api_server(args: &ServerArgs, policy_file: PolicyFile) -> Result<Config> {
    let config = Config {
        policy_file,
        request_header: args.request_header.read()?,
        audit: args.audit.read()?,
        token_file: args.authentication.token_auth_file.clone(),
        authentication: args.authentication.read()?,
        authorization_webhook: args.authentication.authorization(),
        ..Config::default()
    };

    ApiServer::validate(&config)?;
    Ok(config)
}

pub(super) fn kubelet_ca(args: &ServerArgs) -> Result<Option<String>> {
    let Some(file) = &args.kubelet_certificate_authority else { return Ok(None) };
    let context = || format!("cannot use --kubelet-certificate-authority {}", file.display());

    let authority = std::fs::read_to_string(file).with_context(context)?;
    orlop_pki::trusting(&authority).with_context(context)?;
    Ok(Some(authority))
}
