//! A kubeconfig as settings of a client.
//!
//! Certificates, keys and tokens are taken from the text or from files beside it. What would start programs (`exec`,
//! `auth-provider`), go through a proxy or skip the check of the server is refused in words.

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

/// Most bytes of a kubeconfig and of each file that it names.
const MOST: u64 = 1 << 20;

/// Why a kubeconfig cannot be used. Its owner must correct it.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// Which one.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// It is no kubeconfig.
    #[error("{} is no kubeconfig", path.display())]
    Text {
        /// Which file.
        path: PathBuf,
        /// Where and why.
        #[source]
        source: orlop_yaml::Error,
    },
    /// It names a context, cluster or user that it does not have.
    #[error("{} has no {what} {name:?}", path.display())]
    Missing {
        /// Which file.
        path: PathBuf,
        /// `context`, `cluster` or `user`.
        what: &'static str,
        /// Its name.
        name: String,
    },
    /// Something in it is not supported here.
    #[error("{}: {field} is not supported; use a certificate or a token", path.display())]
    Unsupported {
        /// Which file.
        path: PathBuf,
        /// What it uses.
        field: &'static str,
    },
    /// A field cannot be used.
    #[error("{}: {field} cannot be used: {why}", path.display())]
    Field {
        /// Which file.
        path: PathBuf,
        /// Which field.
        field: &'static str,
        /// Why.
        why: String,
    },
    /// The server's address is none.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// What is not in the file.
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

/// An entry of any of the lists; one of them is there.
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
        File::open(path)?.take(MOST + 1).read_to_end(&mut text)?;
        if text.len() as u64 > MOST {
            return Err(io::Error::other(format!("it is longer than {MOST} bytes")));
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

    /// A file that the kubeconfig names, from its own folder.
    fn beside(&self, path: &Path) -> PathBuf {
        self.0.parent().unwrap_or(Path::new("")).join(path)
    }

    /// What stands in the text comes before the file, as upstream.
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
            (None, Some(file)) => read(&self.beside(file)).map(Some),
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
        if found.is_empty() { Err(self.field(field, "it holds no certificate")) } else { Ok(found) }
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
        let key = key.ok_or_else(|| self.field("client-key", "the certificate has none"))?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|e| self.field("client-key", e))?;
        let shown = self.certificates("client-certificate", &shown)?;
        builder.with_client_auth_cert(shown, key).map_err(|e| self.field("client-certificate", e))
    }
}

impl HttpsConfig {
    /// Reads a kubeconfig. `context` is one of its contexts; `None` takes the current one.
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
        // Somebody waits in front of the terminal.
        made.patience = std::time::Duration::from_secs(1);
        if let Some(name) = cluster.tls_server_name.as_ref().filter(|name| !name.is_empty()) {
            let name = ServerName::try_from(name.clone()).map_err(|e| source.field("tls-server-name", e))?;
            made.server_name = Some(name);
        }
        made.token = match (&user.token_file, &user.token) {
            (Some(file), _) => Some(TokenSource::file(source.beside(file))),
            (None, Some(token)) if !token.is_empty() => Some(TokenSource::fixed(token.trim())),
            _ => None,
        };
        Ok(made)
    }
}

impl HttpsClient {
    /// A client for a command; see [`HttpsConfig::from_kubeconfig`].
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
    fn contexts_become_settings_or_errors_in_words() {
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
            ("http", "served over https"),
            ("odd", "certificate-authority cannot be used"),
            ("half", "there.pem"),
        ] {
            let error = load(Some(context)).err().unwrap().to_string();
            assert!(error.contains(words), "{context}: {error}");
        }
        std::fs::write(&path, "a: [").unwrap();
        assert!(load(None).err().unwrap().to_string().contains("is no kubeconfig"));
        std::fs::write(&path, vec![b'#'; 2 << 20]).unwrap();
        assert!(matches!(load(None), Err(KubeconfigError::Io { .. })));
    }
}
