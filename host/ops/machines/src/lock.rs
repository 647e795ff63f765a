//! One command at a time changes a cluster: it holds a lock on each master, which ends with its connection.

use crate::file::File;
use crate::fleet::Fleet;
use crate::ssh::{Session, quote};
use anyhow::{Result, anyhow};

const SCRIPT: &str = include_str!("lock.sh");
/// Begins the line in which the script says how it went.
const MARK: &str = "-- orlop lock --";

/// Does `work` for `command` unless another command is at work. A master that cannot be reached is passed over: `work` says
/// what is wrong with it.
pub(crate) async fn alone(file: &File, command: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
    let user = std::env::var("USER").unwrap_or_else(|_| "somebody".to_owned());
    let script =
        format!("mark={} holder={}\n{SCRIPT}", quote(MARK), quote(&format!("`orlop {command}` of {user}")));
    let masters = file.machines.iter().filter(|machine| machine.is_master);
    let sessions = Fleet::each(usize::MAX, masters, async |master| {
        Some((&master.name, Session::open(&file.ssh, &master.record, &script, MARK).await?))
    });
    let sessions: Vec<_> = sessions.await.into_iter().flatten().collect();
    let done = match sessions.iter().find(|(_, (_, holder))| !holder.is_empty()) {
        Some((master, (_, holder))) => Err(anyhow!("nothing was changed: {master} is in use by {holder}")),
        None => work.await,
    };
    Fleet::each(usize::MAX, sessions, async |(_, (session, _))| session.close().await).await;
    done
}
