//! The host's registry configuration. Files are reread at each pull, so a new password or CA needs no restart.

use super::credentials::Keyring;
use super::reference::ImageName;
use crate::cri::{AuthConfig, Result, RuntimeError};
use orlop_pki::ServerTrust;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The maximum number of bytes to read from a file.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Mirrors, CAs and credentials for registries.
#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// The registries (`host:port`) that use plain HTTP, in addition to those on loopback.
    pub insecure: Vec<String>,
    /// Mirrors, which are tried in order before the registry itself.
    pub mirrors: Vec<Mirror>,
    /// Directories with `HOST/*.crt`, the CAs of that registry in addition to the host's, and with `HOST/NAME.cert`
    /// and `HOST/NAME.key`, a client certificate.
    pub certificates: Vec<PathBuf>,
    /// Files written by `docker login`. The first file with an entry for a registry is used. Missing files are skipped.
    pub credentials: Vec<PathBuf>,
}

/// `REGISTRY=http[s]://HOST[:PORT][/PATH]`, where `*` is any registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    of: String,
    plain: bool,
    domain: String,
    /// Either empty or ending in `/`.
    prefix: String,
}

impl std::str::FromStr for Mirror {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (of, url) = text.split_once('=').filter(|(of, _)| !of.is_empty() && !of.contains('/'))?;
            let url = reqwest::Url::parse(url)
                .ok()
                .filter(|url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@'))?;
            let parts = url.path_segments()?.filter(|part| !part.is_empty()).skip_while(|part| *part == "v2");
            let prefix = parts.flat_map(|part| [part, "/"]).collect();
            Some(Self {
                of: of.to_owned(),
                plain: url.scheme() == "http",
                domain: url.authority().to_owned(),
                prefix,
            })
        };
        parse().ok_or(
            "expected REGISTRY=URL without a password, such as registry.example=https://mirror.example:5000",
        )
    }
}

/// A registry or mirror from which an image may be pulled.
pub(super) struct Endpoint {
    /// The image's name at this endpoint.
    pub(super) name: ImageName,
    pub(super) plain: bool,
    pub(super) tls: ClientConfig,
    has_own_ca: bool,
    /// The registry that this endpoint is a mirror of.
    pub(super) mirror_of: Option<String>,
    pub(super) auth: Option<AuthConfig>,
}

impl Registries {
    /// Uses the CAs and credentials that Docker and Podman store for this user.
    #[must_use]
    pub fn from_host() -> Self {
        let docker = std::env::var_os("DOCKER_CONFIG")
            .map(PathBuf::from)
            .or(std::env::home_dir().map(|home| home.join(".docker")));
        Self {
            certificates: vec!["/etc/docker/certs.d".into(), "/etc/containers/certs.d".into()],
            credentials: docker.iter().map(|directory| directory.join("config.json")).collect(),
            ..Self::default()
        }
    }

    /// The image's own registry.
    pub(super) fn origin(&self, name: &ImageName) -> Result<Endpoint> {
        let mut endpoint = self.endpoint(name.clone(), self.insecure.contains(&name.domain))?;
        // A CA for a registry on loopback implies that it uses TLS.
        endpoint.plain |= is_loopback(&name.domain) && !endpoint.has_own_ca;
        Ok(endpoint)
    }

    /// Returns the mirrors for an image, each with its own credentials.
    pub(super) fn mirrors_of(&self, name: &ImageName) -> Result<Vec<Endpoint>> {
        let there = |m: &Mirror| ImageName {
            domain: m.domain.clone(),
            path: format!("{}{}", m.prefix, name.path),
            ..name.clone()
        };
        self.mirrors
            .iter()
            .filter(|m| m.of == "*" || m.of == name.domain)
            .map(|m| {
                let mirror_of = (m.domain != name.domain).then(|| name.domain.clone());
                Ok(Endpoint { mirror_of, ..self.endpoint(there(m), m.plain)? })
            })
            .collect()
    }

    fn endpoint(&self, name: ImageName, plain: bool) -> Result<Endpoint> {
        let directories = self.certificates.iter().flat_map(|parent| fs::read_dir(parent.join(&name.domain)));
        let files: Vec<PathBuf> = directories.flatten().flatten().map(|entry| entry.path()).collect();
        let with_extension = |extension: &'static str| {
            files.iter().filter(move |file| file.extension() == Some(extension.as_ref()))
        };
        let mut trust = ServerTrust::system();
        for file in with_extension("crt") {
            let pem = read(file).map_err(|e| RuntimeError::io(format!("read {}", file.display()), e))?;
            trust = trust.and(ServerTrust::from_pem(&pem).map_err(|_| {
                let file = file.display();
                RuntimeError::Unavailable(format!("{file} contains no PEM certificate: correct or remove it"))
            })?);
        }
        let with_client_certificate = with_extension("cert").find_map(|file| {
            let config = mutual_tls(&trust, file);
            if let Err(error) = &config {
                tracing::warn!(path = %file.display(), %error, "cannot use a registry client certificate or its .key file");
            }
            config.ok()
        });
        let tls = match with_client_certificate {
            Some(tls) => tls,
            None => trust.config().map_err(RuntimeError::Tls)?,
        };
        let has_own_ca = with_extension("crt").next().is_some();
        Ok(Endpoint { auth: self.credentials_of(&name), name, plain, tls, has_own_ca, mirror_of: None })
    }

    /// Returns the host's credentials for an image.
    pub(crate) fn credentials_of(&self, name: &ImageName) -> Option<AuthConfig> {
        self.credentials.iter().find_map(|file| {
            let keyring = Keyring::parse(&read(file).ok()?);
            if keyring.is_none() {
                tracing::warn!(path = %file.display(), "a registry credentials file is malformed; log in again");
            }
            keyring?.lookup(name).into_iter().next()
        })
    }
}

/// The reason that a registry's client certificate is unusable.
#[derive(Debug, thiserror::Error)]
enum ClientCertificateError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Certificate(#[from] rustls::pki_types::pem::Error),
    #[error("no private key in PEM format")]
    Key,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

fn mutual_tls(trust: &ServerTrust, certificate: &Path) -> Result<ClientConfig, ClientCertificateError> {
    let chain = CertificateDer::pem_slice_iter(&read(certificate)?).collect::<Result<_, _>>()?;
    // The parser's error could quote the key.
    let key = PrivateKeyDer::from_pem_slice(&read(&certificate.with_extension("key"))?)
        .map_err(|_| ClientCertificateError::Key)?;
    Ok(trust.builder()?.with_client_auth_cert(chain, key)?)
}

/// Whether `HOST[:PORT]` is on this host. Docker and containerd treat such a registry as insecure.
pub(super) fn is_loopback(domain: &str) -> bool {
    let host = match domain.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => domain,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(file)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_registries_are_plain() {
        for host in ["localhost", "localhost:5000", "127.0.0.1:5000", "[::1]:5000"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["docker.io", "10.0.0.1:5000", "localhost.example.org"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn mirrors_have_their_own_names_for_an_image() {
        let mirrors = ["a.test=https://m.test/v2/cache/", "b.test=https://n.test", "*=http://lan:5000"];
        let registries =
            Registries { mirrors: mirrors.map(|m| m.parse().unwrap()).into(), ..Registries::default() };
        let found = registries.mirrors_of(&ImageName::parse("a.test/x/y:1").unwrap()).unwrap();
        let found: Vec<_> = found.iter().map(|e| format!("{} {}", e.name, e.plain)).collect();
        assert_eq!(found, ["m.test/cache/x/y:1 false", "lan:5000/x/y:1 true"]);
        for bad in
            ["", "https://m.test", "a.test=m.test:5000", "=https://m.test", "a.test=https://u:p@m.test"]
        {
            assert!(bad.parse::<Mirror>().is_err(), "{bad}");
        }
    }
}
