//! Lets only one command at a time change a cluster. It holds a lock on each master, which is released when its
//! connection closes.

use crate::error::{Error, Result};
use crate::file::File;
use crate::fleet::Fleet;
use crate::ssh::{Session, quote};

const SCRIPT: &str = include_str!("lock.sh");
/// The prefix of the line in which the script reports its result.
const MARK: &str = "-- orlop lock --";

/// Runs `work` for `command` unless another command holds the lock. Unreachable masters are skipped; `work` reports
/// them.
pub(crate) async fn with_lock(
    file: &File,
    command: &str,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let user = std::env::var("USER").unwrap_or_else(|_| "an unknown user".to_owned());
    let script =
        format!("mark={} holder={}\n{SCRIPT}", quote(MARK), quote(&format!("`orlop {command}` of {user}")));
    let masters = file.machines.iter().filter(|machine| machine.is_master);
    let sessions = Fleet::each(usize::MAX, masters, async |master| {
        Some((&master.name, Session::open(&file.ssh, &master.record, &script, MARK).await?))
    });
    let sessions: Vec<_> = sessions.await.into_iter().flatten().collect();
    let done = match sessions.iter().find(|(_, (_, holder))| !holder.is_empty()) {
        Some((master, (_, holder))) => {
            Err(Error::Locked { master: (*master).clone(), holder: holder.clone() })
        }
        None => work.await,
    };
    Fleet::each(usize::MAX, sessions, async |(_, (session, _))| session.close().await).await;
    done
}
