//! A machine beside the cluster: logins, the audit log, backups.
