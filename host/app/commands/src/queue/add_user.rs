//! `orlop queue add-user`

use super::connect;
use crate::{ApiAccess, Effect};
use anyhow::{Result, ensure};
use orlop_queue_admin::add_user::{self, IssuedCertificate, Options};
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(crate) struct AddUserArgs {
    /// Login name of the user. For an existing user, omitted settings keep their values
    name: String,
    /// Queue of all the user's pods [default: the only queue that has `homes`]
    #[arg(long)]
    queue: Option<String>,
    /// Namespace to create [default: the name in lowercase, with `-` for `.` and `_`]
    #[arg(long, short)]
    namespace: Option<String>,
    /// User ID [default: from this host's user database]
    #[arg(long)]
    uid: Option<u32>,
    /// Primary group ID [default: from this host's user database, or else the user ID]
    #[arg(long)]
    gid: Option<u32>,
    /// Supplementary group IDs, separated by commas; without a value, none [default: from this host's user database]
    #[arg(long, value_name = "GIDS", value_delimiter = ',', num_args = 0..=1)]
    groups: Option<Vec<u32>>,
    /// Home directory, which must exist on the nodes [default: NAME in the queue's `homes.path`]
    #[arg(long, value_name = "DIR")]
    home: Option<String>,
    /// Other directories for the user's submitted jobs, which must exist on the nodes; without a value, none
    #[arg(long, value_name = "DIRS", value_delimiter = ',', num_args = 0..=1)]
    projects: Option<Vec<String>>,
    /// Kubernetes username of a user who already has credentials, such as from OpenID Connect; no kubeconfig is written
    #[arg(long, value_name = "USERNAME", conflicts_with_all = ["output", "server"])]
    subject: Option<String>,
    /// Kubeconfig to write for the user, unless the file exists [default: NAME.kubeconfig]
    #[arg(long, short, value_name = "FILE", value_parser = crate::output::file)]
    output: Option<PathBuf>,
    /// URL of the API server in the user's kubeconfig [default: the virtual IP, or else a master's address]
    #[arg(long, value_name = "URL", value_parser = parse_server)]
    server: Option<String>,
    #[command(flatten)]
    api: ApiAccess,
}

fn parse_server(url: &str) -> Result<String> {
    let is_https = url.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    ensure!(is_https, "expected a URL such as https://cluster.example.org:6443");
    Ok(url.to_owned())
}

impl AddUserArgs {
    fn options(&self) -> Options {
        Options {
            name: self.name.clone(),
            queue: self.queue.clone(),
            namespace: self.namespace.clone(),
            uid: self.uid,
            gid: self.gid,
            groups: self.groups.clone(),
            home: self.home.clone(),
            projects: self.projects.clone(),
            subject: self.subject.clone(),
            output: self.output.clone(),
            server: self.server.clone(),
        }
    }
}

pub(super) async fn run(args: &AddUserArgs) -> Result<()> {
    let client = connect(&args.api.kubeconfigs(Effect::Change).await?).await?;
    let user = add_user::add(&client, &args.options()).await?;
    println!("{user}");
    if let Some(warning) = add_user::home_warning(&user) {
        eprintln!("warning: {warning}");
    }
    if user.subject.is_some() {
        return Ok(());
    }

    let path = args.output.clone().unwrap_or_else(|| format!("{}.kubeconfig", user.name).into());
    let file = path.display();
    match add_user::write_kubeconfig(&client, &user, args.server.as_deref(), &path).await? {
        Some(IssuedCertificate { id, expiry }) => {
            println!("wrote {file}; its certificate {id} expires on {expiry}")
        }
        None => {
            println!("{file} exists and was not changed; for a new certificate, set --output to a new file")
        }
    }
    Ok(())
}
