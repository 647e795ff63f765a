//! The managed `/etc/hosts` of a pod, and its host name.

use orlop_types::core::v1::{HostAlias, Pod, PodSpec};
use std::fmt::Write as _;
use std::net::IpAddr;

/// The longest host name that the kernel accepts.
const MAX_FQDN: usize = 64;

/// `setHostnameAsFQDN` yields a name that the kernel rejects.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "FQDN {name} is too long for a host name ({} characters, at most {MAX_FQDN}); shorten spec.hostname or \
     spec.subdomain, or unset spec.setHostnameAsFQDN",
    .name.len()
)]
pub(crate) struct HostnameTooLong {
    name: String,
}

/// Host name within the pod: `spec.hostnameOverride`, else `spec.hostname`, else the pod's name, cut to 63 bytes.
pub(crate) fn hostname(pod: &Pod) -> String {
    let spec = crate::pod::model::spec_of(pod);
    let chosen = spec.hostname_override.as_deref().or(spec.hostname.as_deref()).filter(|h| !h.is_empty());
    let name = chosen.unwrap_or_else(|| pod.metadata.name.as_deref().unwrap_or_default());
    let mut end = name.len().min(63);
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    name[..end].trim_end_matches(['-', '.']).to_owned()
}

/// Returns `<hostname>.<subdomain>.<namespace>.svc.<domain>` if the pod has a subdomain and no `hostnameOverride`.
fn fqdn(pod: &Pod, domain: &str) -> Option<String> {
    let spec = pod.spec.as_ref().filter(|spec| spec.hostname_override.is_none())?;
    let subdomain = spec.subdomain.as_deref().filter(|s| !s.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    Some(format!("{}.{subdomain}.{namespace}.svc.{domain}", hostname(pod)))
}

/// The name that the pod's UTS namespace gets.
pub(crate) fn uts_name(pod: &Pod, domain: &str) -> Result<String, HostnameTooLong> {
    let wanted = pod.spec.as_ref().is_some_and(|s| s.set_hostname_as_fqdn == Some(true));
    match wanted.then(|| fqdn(pod, domain)).flatten() {
        Some(name) if name.len() > MAX_FQDN => Err(HostnameTooLong { name }),
        name => Ok(name.unwrap_or_else(|| hostname(pod))),
    }
}

/// The managed `/etc/hosts` of a pod with its own network.
pub(crate) fn hosts(pod: &Pod, ips: &[IpAddr], domain: &str) -> String {
    let mut out = String::from(
        "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
    );
    let name = hostname(pod);
    for ip in ips {
        let _ = match fqdn(pod, domain) {
            Some(full) => writeln!(out, "{ip}\t{full}\t{name}"),
            None => writeln!(out, "{ip}\t{name}"),
        };
    }
    out.push_str(&aliases(pod.spec.as_ref().and_then(|s| s.host_aliases.as_deref())));
    out
}

/// The managed `/etc/hosts` of a pod with the host's network: the host's own, and the aliases.
pub(crate) fn host_network_hosts(host: &str, spec: &PodSpec) -> String {
    format!(
        "# Kubernetes-managed hosts file (host network).\n{host}{}",
        aliases(spec.host_aliases.as_deref())
    )
}

fn aliases(aliases: Option<&[HostAlias]>) -> String {
    let Some(aliases) = aliases.filter(|a| !a.is_empty()) else { return String::new() };
    let mut out = String::from("\n# Entries added by HostAliases.\n");
    for alias in aliases {
        let names = alias.hostnames.as_deref().unwrap_or_default().join("\t");
        let _ = writeln!(out, "{}\t{names}", alias.ip);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(spec: serde_json::Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "web-0", "namespace": "shop"}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn hosts_file() {
        let pod = pod(json!({"containers": [], "subdomain": "web",
            "hostAliases": [{"ip": "192.0.2.9", "hostnames": ["a", "b"]}]}));
        let text = hosts(&pod, &["10.0.0.7".parse().unwrap()], "cluster.local");
        assert!(text.starts_with("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n"));
        assert!(text.contains("\n10.0.0.7\tweb-0.web.shop.svc.cluster.local\tweb-0\n"));
        assert!(text.ends_with("\n# Entries added by HostAliases.\n192.0.2.9\ta\tb\n"));
    }

    #[test]
    fn every_combination_of_host_name_fields() {
        let full = |host: &str| format!("{host}.s.shop.svc.cluster.local");
        for bits in 0..16 {
            let [has_hostname, has_subdomain, as_fqdn, has_override] =
                [1, 2, 4, 8].map(|bit| bits & bit != 0);
            let pod = pod(json!({
                "containers": [],
                "hostname": has_hostname.then_some("h"),
                "subdomain": has_subdomain.then_some("s"),
                "setHostnameAsFQDN": as_fqdn,
                "hostnameOverride": has_override.then_some("o.example"),
            }));
            let short = if has_hostname { "h" } else { "web-0" };
            let (kernel, line) = match (has_override, has_subdomain) {
                (true, _) => ("o.example".to_owned(), "o.example".to_owned()),
                (false, false) => (short.to_owned(), short.to_owned()),
                (false, true) => (
                    if as_fqdn { full(short) } else { short.to_owned() },
                    format!("{}\t{short}", full(short)),
                ),
            };
            assert_eq!(uts_name(&pod, "cluster.local"), Ok(kernel), "{bits:04b}");
            let text =
                hosts(&pod, &["10.0.0.7".parse().unwrap(), "fd00::7".parse().unwrap()], "cluster.local");
            assert!(text.ends_with(&format!("\n10.0.0.7\t{line}\nfd00::7\t{line}\n")), "{bits:04b}: {text}");
        }
    }

    #[test]
    fn a_host_name_that_the_kernel_would_refuse_is_an_error() {
        let with = |length| {
            let spec = json!({"containers": [], "hostname": "h".repeat(length), "subdomain": "s", "setHostnameAsFQDN": true});
            uts_name(&pod(spec), "cluster.local")
        };
        assert_eq!(with(39).unwrap().len(), 64);
        assert!(with(40).unwrap_err().to_string().contains("is too long"));
    }

    #[test]
    fn long_names_are_cut() {
        let name = format!("{}-x", "a".repeat(62));
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": name}})).unwrap();
        assert_eq!(hostname(&pod), "a".repeat(62));
    }
}
