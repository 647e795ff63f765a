//! The ingress controller and the DNS forwarder against real software: nginx, htpasswd, oauth2-proxy, grpcurl, CoreDNS,
//! dnsmasq and Unbound. The checks are shell scripts, because they are the commands that a user would type.

use anyhow::{Result, ensure};
use orlop_tests::install::{apt, conda};
use orlop_tests::{Cluster, Options, capture};

/// Runs a script in the network namespace of a new cluster.
fn run(script: &str) -> Result<()> {
    apt(&["apache2-utils", "bind9-dnsutils", "curl", "dnsmasq-base", "nginx", "openssl", "unbound"])?;
    let programs = conda("ingress", &["coredns", "grpcurl", "oauth2-proxy"])?;
    let cluster = Cluster::start_with(Options { without_image: true, ..Options::default() })?;
    let mut bash = cluster.command("bash");
    bash.args(["-c", &[include_str!("ingress/common.sh"), script, "exit $failed"].join("\n")])
        .current_dir(cluster.dir());
    bash.env("PROGRAMS", programs.join("bin")).env("NODE", cluster.netns().address().to_string());
    let output = capture(&mut bash)?;
    println!("{}", output.stdout);
    ensure!(output.success, "{}\n{}", output.stderr, cluster.log_tail());
    Ok(())
}

#[test]
fn annotations_of_ingress_nginx_work_with_real_clients_and_servers() -> Result<()> {
    run(include_str!("ingress/annotations.sh"))
}

#[test]
fn names_are_resolved_through_real_servers() -> Result<()> {
    run(include_str!("ingress/dns.sh"))
}
