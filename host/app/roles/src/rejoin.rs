//! The record that `orlop rejoin` leaves for the node's next start.

use crate::directories::{Layout, remove_file};
use anyhow::{Context, Result};
use orlop_client::https::ServerAddress;
use orlop_doctor::Code;
use orlop_record::{Record, RecordError};
use serde::{Deserialize, Serialize};

/// Takes precedence over `--join`, `--server` and `--token`, so that the service's flags need not change.
#[derive(Serialize, Deserialize)]
pub struct Rejoin {
    pub server: String,
    pub token: String,
}

impl Record for Rejoin {
    const FORMAT: u32 = 1;
}

impl Rejoin {
    /// The master and the token, if the node is to rejoin.
    pub fn pending(layout: &Layout) -> Result<Option<(ServerAddress, String)>> {
        match Self::read_file(&layout.rejoin()) {
            // Without it, a master would create a new cluster.
            Err(error @ RecordError::Damaged { .. }) => {
                Err(Code::FileDamaged.error(format!("{error}; run `orlop rejoin` again")).into())
            }
            read => read?.map(|Self { server, token }| Ok((server.parse()?, token))).transpose(),
        }
    }

    /// Removes the token from the disk once the node has joined.
    pub fn finish(layout: &Layout) -> Result<()> {
        remove_file(&layout.rejoin()).context("cannot record that this node has joined")
    }
}
