//! Builds client settings from a kubeconfig.
//!
//! Certificates, keys and tokens come from the kubeconfig itself or from the files that it names. Settings that would
//! run programs (`exec`, `auth-provider`), use a proxy or skip server verification are rejected with an explanation.

use super::{AddressError, ConfigError, HttpsClient, HttpsConfig, TokenSource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_pki::ServerTrust;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem};
use serde::Deserialize;
use serde_json::Value;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum size of a kubeconfig and of each file that it names.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// The reason a kubeconfig cannot be used. The user must correct it.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is not a valid kubeconfig.
    #[error("invalid kubeconfig {}", path.display())]
    Text {
        /// The kubeconfig file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: orlop_yaml::Error,
    },
    /// The kubeconfig refers to a context, cluster or user that it does not define.
    #[error("{} has no {what} {name:?}", path.display())]
    Missing {
        /// The kubeconfig file.
        path: PathBuf,
        /// `context`, `cluster` or `user`.
        what: &'static str,
        /// The undefined name.
        name: String,
    },
    /// The kubeconfig uses an unsupported setting.
    #[error("{}: {field} is not supported; use a certificate or a token", path.display())]
    Unsupported {
        /// The kubeconfig file.
        path: PathBuf,
        /// The unsupported field.
        field: &'static str,
    },
    /// A field has an invalid value.
    #[error("{}: {field} cannot be used: {why}", path.display())]
    Field {
        /// The kubeconfig file.
        path: PathBuf,
        /// The invalid field.
        field: &'static str,
        /// The decoder's or TLS library's message.
        why: String,
    },
    /// The server address is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A setting that does not come from the file is invalid.
    #[error(transparent)]
    Client(#[from] ConfigError),
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case", default)]
struct Kubeconfig {
    current_context: String,
    clusters: Vec<Named>,
    users: Vec<Named>,
    contexts: Vec<Named>,
}

/// An entry of `clusters`, `users` or `contexts`. Only the corresponding field is set.
#[derive(Deserialize)]
struct Named {
    name: String,
    #[serde(default)]
    cluster: Cluster,
    #[serde(default)]
    user: User,
    #[serde(default)]
    context: Context,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Context {
    cluster: String,
    user: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case", default)]
struct Cluster {
    server: String,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
    tls_server_name: Option<String>,
    insecure_skip_tls_verify: bool,
    proxy_url: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case", default)]
struct User {
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    username: Option<String>,
    exec: Option<Value>,
    auth_provider: Option<Value>,
}

fn read(path: &Path) -> Result<Vec<u8>, KubeconfigError> {
    let read = || {
        let mut text = Vec::new();
        File::open(path)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut text)?;
        if text.len() as u64 > MAX_FILE_SIZE {
            return Err(io::Error::other(format!("the file is larger than {MAX_FILE_SIZE} bytes")));
        }
        Ok(text)
    };
    read().map_err(|source| KubeconfigError::Io { path: path.to_owned(), source })
}

/// The file that settings come from.
struct Source<'a>(&'a Path);

impl Source<'_> {
    fn field(&self, field: &'static str, why: impl ToString) -> KubeconfigError {
        KubeconfigError::Field { path: self.0.to_owned(), field, why: why.to_string() }
    }

    fn named<'k>(
        &self,
        of: &'k [Named],
        what: &'static str,
        name: &str,
    ) -> Result<&'k Named, KubeconfigError> {
        of.iter().find(|one| one.name == name).ok_or_else(|| KubeconfigError::Missing {
            path: self.0.to_owned(),
            what,
            name: name.to_owned(),
        })
    }

    /// Resolves a path relative to the kubeconfig's directory.
    fn resolve(&self, path: &Path) -> PathBuf {
        self.0.parent().unwrap_or(Path::new("")).join(path)
    }

    /// Reads a certificate or key. Inline data takes precedence over a file, as upstream.
    fn material(
        &self,
        field: &'static str,
        data: Option<&String>,
        file: Option<&PathBuf>,
    ) -> Result<Option<Vec<u8>>, KubeconfigError> {
        match (data.filter(|data| !data.is_empty()), file) {
            (Some(data), _) => {
                let text: String = data.split_ascii_whitespace().collect();
                STANDARD.decode(text).map(Some).map_err(|e| self.field(field, e))
            }
            (None, Some(file)) => read(&self.resolve(file)).map(Some),
            (None, None) => Ok(None),
        }
    }

    fn trust(&self, cluster: &Cluster) -> Result<ServerTrust, KubeconfigError> {
        let field = "certificate-authority";
        let own = self.material(
            field,
            cluster.certificate_authority_data.as_ref(),
            cluster.certificate_authority.as_ref(),
        )?;
        let Some(pem) = own else { return Ok(ServerTrust::system()) };
        self.certificates(field, &pem)?;
        ServerTrust::from_pem(&pem).map_err(|e| self.field(field, e))
    }

    fn certificates(
        &self,
        field: &'static str,
        pem: &[u8],
    ) -> Result<Vec<CertificateDer<'static>>, KubeconfigError> {
        let found: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(pem).collect();
        let found = found.map_err(|e| self.field(field, e))?;
        if found.is_empty() { Err(self.field(field, "it contains no certificate")) } else { Ok(found) }
    }

    fn tls(&self, cluster: &Cluster, user: &User) -> Result<ClientConfig, KubeconfigError> {
        let builder = self.trust(cluster)?.builder().map_err(|e| self.field("server", e))?;
        let shown = self.material(
            "client-certificate",
            user.client_certificate_data.as_ref(),
            user.client_certificate.as_ref(),
        )?;
        let Some(shown) = shown else { return Ok(builder.with_no_client_auth()) };
        let key = self.material("client-key", user.client_key_data.as_ref(), user.client_key.as_ref())?;
        let key = key.ok_or_else(|| self.field("client-key", "a client certificate needs a key"))?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|e| self.field("client-key", e))?;
        let shown = self.certificates("client-certificate", &shown)?;
        builder.with_client_auth_cert(shown, key).map_err(|e| self.field("client-certificate", e))
    }
}

impl HttpsConfig {
    /// Reads a kubeconfig. `context` selects one of its contexts; `None` selects the current one.
    ///
    /// # Errors
    /// [`KubeconfigError`]
    pub fn from_kubeconfig(
        path: &Path,
        context: Option<&str>,
        user_agent: &str,
    ) -> Result<Self, KubeconfigError> {
        let text = read(path)?;
        let config: Option<Kubeconfig> = orlop_yaml::from_slice(&text)
            .map_err(|source| KubeconfigError::Text { path: path.to_owned(), source })?;
        let config = config.unwrap_or_default();
        let source = Source(path);
        let context = context.unwrap_or(&config.current_context);
        let context = &source.named(&config.contexts, "context", context)?.context;
        let cluster = &source.named(&config.clusters, "cluster", &context.cluster)?.cluster;
        let nobody = User::default();
        let user = match context.user.as_str() {
            "" => &nobody,
            name => &source.named(&config.users, "user", name)?.user,
        };
        for (is_used, field) in [
            (cluster.insecure_skip_tls_verify, "insecure-skip-tls-verify"),
            (cluster.proxy_url.as_ref().is_some_and(|url| !url.is_empty()), "proxy-url"),
            (user.exec.is_some(), "exec"),
            (user.auth_provider.is_some(), "auth-provider"),
            (user.username.is_some(), "username"),
        ] {
            if is_used {
                return Err(KubeconfigError::Unsupported { path: path.to_owned(), field });
            }
        }
        let tls = Arc::new(source.tls(cluster, user)?);
        let mut made = Self::new(vec![cluster.server.parse()?], tls, user_agent);
        // Fail quickly, because a user is waiting at a terminal.
        made.retry_timeout = std::time::Duration::from_secs(1);
        if let Some(name) = cluster.tls_server_name.as_ref().filter(|name| !name.is_empty()) {
            let name = ServerName::try_from(name.clone()).map_err(|e| source.field("tls-server-name", e))?;
            made.server_name = Some(name);
        }
        made.token = match (&user.token_file, &user.token) {
            (Some(file), _) => Some(TokenSource::file(source.resolve(file))),
            (None, Some(token)) if !token.is_empty() => Some(TokenSource::fixed(token.trim())),
            _ => None,
        };
        Ok(made)
    }
}

impl HttpsClient {
    /// Creates a client for a CLI command. See [`HttpsConfig::from_kubeconfig`].
    ///
    /// # Errors
    /// [`KubeconfigError`]
    pub fn from_kubeconfig(
        path: &Path,
        context: Option<&str>,
        user_agent: &str,
    ) -> Result<Self, KubeconfigError> {
        Ok(Self::new(HttpsConfig::from_kubeconfig(path, context, user_agent)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "\
clusters:
- {name: c, cluster: {server: 'https://10.0.0.1:6443', tls-server-name: kubernetes}}
- {name: open, cluster: {server: 'https://10.0.0.1:6443', insecure-skip-tls-verify: true}}
- {name: http, cluster: {server: 'http://10.0.0.1:8080'}}
- {name: odd, cluster: {server: 'https://10.0.0.1', certificate-authority-data: '?'}}
users:
- {name: u, user: {token: abc}}
- {name: e, user: {exec: {command: get-token}}}
- {name: half, user: {client-certificate: there.pem}}
contexts:
- {name: good, context: {cluster: c, user: u}}
- {name: anonymous, context: {cluster: c}}
- {name: nobody, context: {cluster: c, user: gone}}
- {name: exec, context: {cluster: c, user: e}}
- {name: open, context: {cluster: open, user: u}}
- {name: http, context: {cluster: http, user: u}}
- {name: odd, context: {cluster: odd, user: u}}
- {name: half, context: {cluster: c, user: half}}
current-context: good
";

    #[test]
    fn contexts_become_settings_or_descriptive_errors() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(&path, CONFIG).unwrap();
        let load = |context| HttpsConfig::from_kubeconfig(&path, context, "test");
        let good = load(None).unwrap();
        assert_eq!(good.servers[0].to_string(), "https://10.0.0.1:6443");
        assert_eq!(good.token.unwrap().token().as_deref(), Some("abc"));
        assert!(good.server_name.is_some());
        assert!(load(Some("anonymous")).unwrap().token.is_none());
        for (context, words) in [
            ("nobody", "has no user \"gone\""),
            ("other", "has no context \"other\""),
            ("exec", "exec is not supported"),
            ("open", "insecure-skip-tls-verify is not supported"),
            ("http", "must be https"),
            ("odd", "certificate-authority cannot be used"),
            ("half", "there.pem"),
        ] {
            let error = load(Some(context)).err().unwrap().to_string();
            assert!(error.contains(words), "{context}: {error}");
        }
        std::fs::write(&path, "a: [").unwrap();
        assert!(load(None).err().unwrap().to_string().contains("invalid kubeconfig"));
        std::fs::write(&path, vec![b'#'; 2 << 20]).unwrap();
        assert!(matches!(load(None), Err(KubeconfigError::Io { .. })));
    }
}
