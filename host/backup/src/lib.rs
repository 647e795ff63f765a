//! Backups of a whole cluster, in a folder or a bucket.
