//! `orlop plugin`: everything about plugins, from an empty folder to a rollback in a cluster.
//!
//! What works on files is [`orlop_plugin_tools`]'s; what asks a cluster does it over the API, like any other
//! client. Exit codes: 0 all is well; 1 the answer is no (a test failed, figures got worse, decisions differ, the
//! cluster refused); 2 it could not be done.

mod api;
mod audit;
mod author;
mod cluster;
mod inspect;
mod profiles;
mod registry;
mod rights;
mod show;
mod spec;
mod status;
mod streams;

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use orlop_plugin::Kind;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Subcommand, Debug)]
pub(crate) enum PluginCommand {
    /// Make a folder for a new plugin, which builds and tests as it is
    New(NewArgs),
    /// Build the plugin of a folder, with its manifest, into target/orlop/NAME.wasm
    Build(BuildArgs),
    /// Run the golden tests of a folder in the real runtime, and show what differs
    Test(TestArgs),
    /// Measure time, fuel and memory of each hook, and compare with saved figures
    Bench(BenchArgs),
    /// Write down what a plugin of a cluster is asked, and what it answers
    ///
    /// The file holds all that the plugin is shown, Secrets included: keep it as you would keep those.
    /// Whoever records needs the permission to `create` `plugins/recording`.
    Record(RecordArgs),
    /// Ask a plugin what was recorded, and compare its answers with the recorded ones
    Replay(ReplayArgs),
    /// Show what two versions of a plugin decide differently, over a recording or golden tests
    Diff(DiffArgs),
    /// Install or replace a plugin, and wait until it is active, refused, or tried as its rollout says
    Apply(ApplyArgs),
    /// Have a scheduler profile ask a plugin
    Enable(profiles::EnableArgs),
    /// Have a scheduler profile go without a plugin
    Disable(profiles::Target),
    /// Show how a plugin is: stage, profiles, failures, findings of its shadow, missing rights, revisions
    Status(NameArgs),
    /// Give a plugin the rights that it lacks, by `spec.grants`; you must hold them yourself
    Grant(NameArgs),
    /// Show what an admission plugin would say about the objects that are there, if they were created now
    Audit(audit::AuditArgs),
    /// Put a module into a registry, with the credentials of `docker login`
    Push(registry::PushArgs),
    /// List the plugins in a registry
    Search {
        /// REGISTRY or REGISTRY/PATH
        place: String,
    },
    /// List the plugins of the cluster
    List(ListArgs),
    /// List the revisions of a plugin
    History(NameArgs),
    /// Let a revision that is tried in shadow or as a canary decide about everything, at once
    ///
    /// Takes `spec.rollout` away; a later change takes effect at once unless it comes with one again.
    Promote(NameArgs),
    /// Return to an earlier revision of a plugin, at once; switches off what has none
    Rollback(RollbackArgs),
    /// Show the log of a plugin and the Events about it
    Logs(LogsArgs),
    /// Show what a plugin file says about itself, without a cluster
    Inspect {
        /// A core module or a component, gzip allowed; or oci://REFERENCE
        file: PathBuf,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KindArg {
    Scheduler,
    Controller,
    Admission,
    Cloud,
}

impl From<KindArg> for Kind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Scheduler => Self::Scheduler,
            KindArg::Controller => Self::Controller,
            KindArg::Admission => Self::Admission,
            KindArg::Cloud => Self::Cloud,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct NewArgs {
    /// Name of the folder and of the plugin, such as `disk-type`
    name: String,
    /// What the plugin decides
    #[arg(long, required_unless_present = "example")]
    kind: Option<KindArg>,
    /// Begin with a copy of an example in Rust
    #[arg(long, conflicts_with_all = ["kind", "lang"], value_parser = Vec::from_iter(orlop_plugin_tools::template::examples().into_keys()))]
    example: Option<String>,
    /// Language: rust, c, js, python, go
    #[arg(long, default_value = "rust")]
    lang: String,
    /// The folder that gets the new one
    #[arg(long = "in", value_name = "DIR", default_value = ".")]
    parent: PathBuf,
    /// Rust: the SDK, `plugins/sdk` in a clone of the repository [default: of the clone that the working folder
    /// or this program lies in; else a copy of the one in this program]
    #[arg(long, value_name = "DIR", env = "ORLOP_SDK")]
    sdk: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct BuildArgs {
    /// Folder of the plugin
    #[arg(default_value = ".")]
    directory: PathBuf,
}

/// Which module, and where compiled code is kept.
#[derive(Args, Debug)]
pub(crate) struct ModuleArgs {
    /// The module [default: target/orlop/NAME.wasm of the folder]
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct TestArgs {
    /// Folder of the plugin
    #[arg(default_value = ".")]
    directory: PathBuf,
    #[command(flatten)]
    module: ModuleArgs,
    /// Make what comes out the expectation; look at the difference before you commit it
    #[arg(long)]
    update: bool,
    /// Show what the plugin logs
    #[arg(long)]
    log: bool,
}

#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// Folder of the plugin, whose golden tests are the inputs
    #[arg(default_value = ".")]
    directory: PathBuf,
    #[command(flatten)]
    module: ModuleArgs,
    /// Synthetic nodes, made of those of the golden tests
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    nodes: u32,
    /// Keep the figures
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Fail where figures are worse than these, which `--save` kept
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    /// By how much fuel and memory may grow, in percent; they are exact
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0)]
    tolerance: f64,
    /// By how much time may grow, in percent; it is noisy
    #[arg(long, value_name = "PERCENT", default_value_t = 100.0)]
    time_tolerance: f64,
}

#[derive(Args, Debug)]
pub(crate) struct RecordArgs {
    /// The Plugin object
    name: String,
    /// Where it is written; compressed where the name ends in .gz
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    /// Ends after so many seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Ends after so many calls
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    calls: u64,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// What `orlop plugin record` wrote
    recording: PathBuf,
    /// The module to ask
    module: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// The module as it was
    old: PathBuf,
    /// The module as it is
    new: PathBuf,
    /// Compare over what `orlop plugin record` wrote
    #[arg(long, value_name = "FILE", conflicts_with = "tests")]
    recording: Option<PathBuf>,
    /// Compare over the golden tests of this folder [default: tests]
    #[arg(long, value_name = "DIR")]
    tests: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct ApplyArgs {
    /// A core module or a component, gzip allowed; or oci://REFERENCE
    file: PathBuf,
    /// Name of the Plugin object [default: of the plugin that has this name already, else made of
    /// the name in the manifest]
    #[arg(long)]
    name: Option<String>,
    /// Configuration, as a JSON object
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Let the masters read the module from this path of theirs (`spec.source.file`); it does not go into the object,
    /// which a large one does not fit into
    #[arg(long, value_name = "PATH", conflicts_with = "image")]
    at: Option<String>,
    /// Let the masters pull the module, which is that of FILE, from a registry (`spec.source.image`), such as
    /// oci://registry.example.org/team/quota:1.2
    #[arg(long, value_name = "REFERENCE")]
    image: Option<String>,
    /// Signature of the module: its base64, or a file that holds it [default: none; an earlier version's is removed]
    #[arg(long, value_name = "TEXT|FILE")]
    signature: Option<String>,
    /// Sign the module with this ed25519 key, in PEM
    #[arg(long, value_name = "FILE", conflicts_with = "signature")]
    key: Option<PathBuf>,
    /// Where a cloud plugin may send requests, with the Secret in kube-system whose credentials they get, and the PEM file or
    /// the fingerprint of whom to trust. May be repeated [default: those that it has]
    #[arg(long, value_name = "URL[,secret=NAME][,ca=FILE][,fingerprint=SHA256]")]
    endpoint: Vec<String>,
    /// Give it the rights that its manifest asks for; you must hold them yourself
    #[arg(long)]
    grant: bool,
    /// Let it run in shadow until `promote`: it is asked, and its answers are only compared
    #[arg(long)]
    shadow: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct NameArgs {
    /// The Plugin object
    name: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct RollbackArgs {
    /// The Plugin object
    name: String,
    /// The revision, as `history` lists it [default: the active one where another is tried, else the one before it]
    #[arg(long, value_name = "REVISION", conflicts_with = "undo")]
    to: Option<i64>,
    /// Return to what the object's spec says
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct LogsArgs {
    /// The Plugin object
    name: String,
    /// Go on with what is to come
    #[arg(long, short)]
    follow: bool,
    /// Lines of the past; the host keeps the last 1,000 since it started
    #[arg(long, default_value_t = 200)]
    tail: usize,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Connection {
    /// How to reach the cluster [default: $KUBECONFIG, then ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// How a command ended.
enum Verdict {
    Yes,
    No,
}

/// Runs one command.
pub(crate) fn run(command: PluginCommand) -> ExitCode {
    let ended = match command {
        PluginCommand::New(args) => author::new(args),
        PluginCommand::Build(args) => author::build(&args),
        PluginCommand::Test(args) => author::test(&args),
        PluginCommand::Bench(args) => author::bench(&args),
        PluginCommand::Replay(args) => author::replay(&args),
        PluginCommand::Diff(args) => author::diff(&args),
        PluginCommand::Inspect { file } => block_on(inspect::inspect(&file)),
        PluginCommand::Enable(args) => block_on(profiles::enable(args)),
        PluginCommand::Disable(args) => block_on(profiles::disable(args)),
        PluginCommand::Status(args) => block_on(status::status(args)),
        PluginCommand::Grant(args) => block_on(rights::grant(args)),
        PluginCommand::Audit(args) => block_on(audit::audit(args)),
        PluginCommand::Push(args) => block_on(registry::push(args)),
        PluginCommand::Search { place } => block_on(registry::search(&place)),
        PluginCommand::Record(args) => block_on(streams::record(args)),
        PluginCommand::Logs(args) => block_on(streams::logs(args)),
        PluginCommand::Apply(args) => block_on(cluster::apply(args)),
        PluginCommand::List(args) => block_on(cluster::list(args)),
        PluginCommand::History(args) => block_on(cluster::history(args)),
        PluginCommand::Promote(args) => block_on(cluster::promote(args)),
        PluginCommand::Rollback(args) => block_on(cluster::rollback(args)),
    };
    match ended {
        Ok(Verdict::Yes) => ExitCode::SUCCESS,
        Ok(Verdict::No) => ExitCode::from(1),
        Err(error) => {
            eprintln!("error: {}", told(&error));
            ExitCode::from(2)
        }
    }
}

/// An error and its causes, as far as they say more. What a cluster answers is in its message.
fn told(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let said = match cause.downcast_ref::<kube::Error>() {
            Some(error) => api::sentence(error),
            _ => cause.to_string(),
        };
        if text.contains(&said) {
            continue;
        }
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&said);
        if matches!(cause.downcast_ref(), Some(kube::Error::Api(_) | kube::Error::Service(_))) {
            break;
        }
    }
    text
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn causes_are_told_once() {
        let status = serde_json::from_value(serde_json::json!({
            "status": "Failure", "code": 422, "reason": "Invalid", "message": "metadata.name: Invalid value",
        }));
        let refused: Result<()> = Err(kube::Error::Api(status.unwrap())).context("it cannot be written");
        assert_eq!(told(&refused.unwrap_err()), "it cannot be written: metadata.name: Invalid value");
        let missing = std::io::Error::other("not there");
        let twice = anyhow::Error::new(missing).context("cannot read a: not there").context("cannot load it");
        assert_eq!(told(&twice), "cannot load it: cannot read a: not there");
    }
}
