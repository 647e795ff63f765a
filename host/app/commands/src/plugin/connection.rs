//! Gives the operations of [`orlop_plugin_admin`] the user's cluster, this binary's contents and the terminal.

use crate::terminal;
use anyhow::Result;
use orlop_kubeconfig::ClusterFlags;
use orlop_plugin_admin::{Environment, Progress, Session, attached};
use orlop_plugin_tools::interpreters::InterpreterStore;
use orlop_roles::{embedded, user_cache};
use std::io::IsTerminal;

pub(super) fn environment() -> Environment {
    Environment {
        builtins: embedded::get().plugins,
        interpreters: InterpreterStore::new(embedded::get().interpreters, user_cache::interpreters()),
        progress: &Terminal,
    }
}

/// Creates a session without a request.
pub(super) async fn open(flags: &ClusterFlags) -> Result<Session> {
    Ok(Session::new(environment(), flags.kubeconfigs().streaming_client().await?))
}

/// Creates a session, and fails if the cluster has no Plugins.
pub(super) async fn connect(flags: &ClusterFlags) -> Result<Session> {
    let session = open(flags).await?;
    attached::check(&session).await?;
    Ok(session)
}

/// Prints results to standard output, and all other messages to standard error.
pub(super) struct Terminal;

impl Progress for Terminal {
    fn result(&self, message: &str) {
        println!("{message}");
    }

    fn loading(&self, message: &str) {
        if std::io::stderr().is_terminal() {
            eprintln!("{message}");
        }
    }

    fn note(&self, message: &str) {
        eprintln!("note: {message}");
    }

    fn warning(&self, message: &str) {
        eprintln!("warning: {message}");
    }

    fn error(&self, message: &str) {
        eprintln!("error: {message}");
    }

    fn printable(&self, text: &str) -> String {
        terminal::printable(text)
    }
}
