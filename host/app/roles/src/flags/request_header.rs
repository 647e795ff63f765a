//! The `--requestheader-*` flags for authenticating proxies.

use anyhow::{Context, Result, bail};
use orlop_apiserver::RequestHeader;
use std::path::PathBuf;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct RequestHeaderArgs {
    /// CA file (PEM) for verifying the client certificates of authenticating proxies; the masters' own front proxy CA
    /// is always trusted
    #[arg(long, value_name = "FILE")]
    pub(crate) requestheader_client_ca_file: Option<PathBuf>,
    /// Comma-separated common names that proxy certificates may have [default: any]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) requestheader_allowed_names: Vec<String>,
    /// Comma-separated request headers that contain the username
    #[arg(long, value_name = "HEADER", value_delimiter = ',', default_value = "X-Remote-User")]
    pub(crate) requestheader_username_headers: Vec<String>,
    /// Comma-separated request headers that contain the user's UID
    #[arg(long, value_name = "HEADER", value_delimiter = ',', default_value = "X-Remote-Uid")]
    pub(crate) requestheader_uid_headers: Vec<String>,
    /// Comma-separated request headers that contain the user's groups
    #[arg(long, value_name = "HEADER", value_delimiter = ',', default_value = "X-Remote-Group")]
    pub(crate) requestheader_group_headers: Vec<String>,
    /// Comma-separated prefixes of request headers that contain extra user attributes
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', default_value = "X-Remote-Extra-")]
    pub(crate) requestheader_extra_headers_prefix: Vec<String>,
}

impl RequestHeaderArgs {
    /// Returns `None` if no CA file is set.
    pub(crate) fn read(&self) -> Result<Option<RequestHeader>> {
        let Some(file) = &self.requestheader_client_ca_file else {
            if !self.requestheader_allowed_names.is_empty() {
                bail!("--requestheader-allowed-names requires --requestheader-client-ca-file");
            }
            return Ok(None);
        };
        let client_ca = std::fs::read_to_string(file)
            .with_context(|| format!("cannot read --requestheader-client-ca-file {}", file.display()))?;
        if !client_ca.contains("-----BEGIN CERTIFICATE-----") {
            bail!("--requestheader-client-ca-file {} contains no PEM certificate", file.display());
        }
        Ok(Some(RequestHeader {
            client_ca,
            allowed_names: self.requestheader_allowed_names.clone(),
            username_headers: self.requestheader_username_headers.clone(),
            uid_headers: self.requestheader_uid_headers.clone(),
            group_headers: self.requestheader_group_headers.clone(),
            extra_headers_prefix: self.requestheader_extra_headers_prefix.clone(),
        }))
    }
}
