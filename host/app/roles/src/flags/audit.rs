//! The `--audit-*` flags: which requests are audited, and where the log is written.

use anyhow::{Result, bail};
use orlop_apiserver::{AuditConfig, AuditLogLimits};
use std::path::PathBuf;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct AuditArgs {
    /// Audit policy file (audit.k8s.io/v1 Policy); requires --audit-log-path
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_policy_file: Option<PathBuf>,
    /// Audit log file, with one JSON event per line; `-` for standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which the audit log is rotated [default: 100]
    #[arg(long, value_name = "MEGABYTES", default_value_t = 0, hide_default_value = true)]
    pub(crate) audit_log_maxsize: u32,
    /// Maximum number of rotated audit log files to keep [default: all]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    pub(crate) audit_log_maxbackup: u32,
    /// Maximum number of days to keep rotated audit log files [default: no limit]
    #[arg(long, value_name = "DAYS", default_value_t = 0, hide_default_value = true)]
    pub(crate) audit_log_maxage: u32,
}

impl AuditArgs {
    /// Returns `None` if audit logging is off.
    pub(crate) fn read(&self) -> Result<Option<AuditConfig>> {
        let (policy_file, log_path) = match (&self.audit_policy_file, &self.audit_log_path) {
            (Some(policy), Some(log)) => (policy.clone(), log.clone()),
            (None, None) => return Ok(None),
            (Some(_), None) => bail!("--audit-policy-file requires --audit-log-path"),
            (None, Some(_)) => bail!("--audit-log-path requires --audit-policy-file"),
        };
        let limits = AuditLogLimits {
            max_size: self.audit_log_maxsize,
            max_backups: self.audit_log_maxbackup,
            max_age: self.audit_log_maxage,
        };
        Ok(Some(AuditConfig { policy_file, log_path, limits }))
    }
}
