//! `orlop plugin`: the whole life of a plugin, from an empty directory to a rollback in a cluster.
//!
//! These modules parse and print. [`orlop_plugin_tools`] does the work on files, and [`orlop_plugin_admin`] the work in a
//! cluster.
//!
//! Exit code: 0 on success; 1 for a negative result (a test failed, performance regressed, decisions differ, or the
//! cluster rejected the plugin); 2 if the command could not run.

mod apply;
mod audit;
mod author;
mod catalog;
mod check;
mod connection;
mod delete;
mod directory;
mod dry_run;
mod faults;
pub(super) mod finalizers;
mod grants;
mod inspect;
mod interpreters;
mod list;
pub(crate) mod module;
mod policy_flags;
mod profiles;
mod rbac;
mod registry;
mod results;
mod revisions;
mod sdk;
mod show;
mod status;
mod streams;
mod suites;
pub(crate) mod watch;

use super::{Output, block_on};
use clap::{Args, Subcommand, ValueEnum};
use orlop_kubeconfig::ClusterFlags;
use orlop_plugin::Kind;
pub(super) use orlop_plugin_admin::Verdict;
pub(super) use orlop_plugin_admin::spec::config as parse_config;
use orlop_plugin_admin::{format_error, lookup};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub(crate) enum PluginCommand {
    /// Create a plugin project from a template that builds and passes its tests
    New(NewArgs),
    /// Write the types of the Python or TypeScript SDK for editors and type checkers
    ///
    /// They are written to `orlop/` beside the source, which Git and builds ignore. TypeScript and JavaScript also get a
    /// `tsconfig.json` if they have none. Repeat the command after you upgrade Orlop.
    Types {
        /// Source file, or a directory of them
        #[arg(default_value = ".")]
        path: PathBuf,
    },
    /// Upgrade a project to the SDK of this release
    ///
    /// In Go, Rust and C, this replaces the project's copy of the SDK and its interfaces. The previous files are kept
    /// in `.orlop-backup`. Projects in other languages have no copy, and need no upgrade.
    Upgrade {
        /// Project directory
        #[arg(default_value = ".")]
        directory: PathBuf,
    },
    /// Build a plugin into target/orlop/NAME.wasm, with its manifest embedded
    Build(BuildArgs),
    /// Run a plugin's golden tests in the real plugin runtime and show the differences
    Test(TestArgs),
    /// Measure the time, fuel and memory of each hook, and compare them with saved results
    Bench(BenchArgs),
    /// Record the calls to a plugin in a cluster, and its responses
    ///
    /// The recording contains everything that the plugin receives, including Secrets, so protect it accordingly.
    /// Recording requires permission to `create` `plugins/recording`, or with `orlop attach` the Role
    /// `orlop-attach-recordings`.
    Record(RecordArgs),
    /// Replay a recording against a module and compare the responses
    Replay(ReplayArgs),
    /// Compare the decisions of two versions of a plugin on a recording or on golden tests
    Diff(DiffArgs),
    /// Install or update a plugin, and wait until it is active, rejected, or in a shadow or canary rollout
    ///
    /// A module replaces a built-in plugin only if its manifest has the same kind and name, such as `NodeAffinity`. Any
    /// other module is rejected under the name of a built-in plugin.
    ///
    /// A directory that is not one plugin is a directory of policies: source files, projects, modules, and files with
    /// Plugin objects or PolicyExceptions. All are built first. One that the cluster refuses does not stop the others.
    Apply(Box<ApplyArgs>),
    /// Check manifests against a directory of policies, without a cluster
    ///
    /// The objects are created in an empty API server in memory, which has the built-in admission plugins and these
    /// policies. A workload is denied if its pods would be.
    Check(check::CheckArgs),
    /// List the ready plugins that come with Orlop, install one, or copy its source
    Catalog(catalog::CatalogArgs),
    /// Enable a scheduler plugin in a scheduler profile
    Enable(profiles::EnableArgs),
    /// Disable a scheduler plugin in a scheduler profile
    Disable(profiles::Target),
    /// Show a plugin's state, profiles, failures, shadow results, missing permissions and revisions
    Status(ShowArgs),
    /// Grant a plugin its missing permissions through `spec.grants`; you must hold them yourself
    ///
    /// With --endpoint or --registry, this grants only those endpoints. With `orlop attach`, it also updates the
    /// plugin's RBAC objects.
    Grant(grants::GrantArgs),
    /// Print the RBAC objects that a plugin needs with `orlop attach`, to manage them with another tool
    Rbac(rbac::RbacArgs),
    /// Revoke endpoints or registries from all revisions of a controller or an admission plugin
    Revoke(grants::RevokeArgs),
    /// Show what an admission plugin would do to the existing objects if they were created now
    Audit(audit::AuditArgs),
    /// Push a module to an OCI registry, using the credentials from `docker login`
    Push(registry::PushArgs),
    /// List the plugins in an OCI registry
    Search {
        /// Registry host, optionally followed by a path
        #[arg(value_name = "REGISTRY[/PATH]")]
        place: String,
        #[command(flatten)]
        output: Output,
    },
    /// List the plugins in the cluster, custom plugins first, and show which of them replace a built-in plugin
    List(list::ListArgs),
    /// List the interpreters of Python, JavaScript and Rego plugins in this binary, your cache and the cluster
    Interpreters(interpreters::InterpretersArgs),
    /// Delete a plugin and its revisions, and remove it from the scheduler profiles
    ///
    /// If the plugin replaces a built-in one, that is restored.
    Delete(delete::DeleteArgs),
    /// Remove or keep a finalizer that an update drops, or that the active revision does not handle
    ///
    /// This sets `spec.strandedFinalizers`. Objects keep a finalizer wherever an active revision handles it.
    Finalizers(finalizers::FinalizersArgs),
    /// List the revisions of a plugin
    History(ShowArgs),
    /// Activate a shadow or canary revision for all requests immediately
    ///
    /// Only this revision is promoted. The next update passes through `spec.rollout` again.
    Promote(PromoteArgs),
    /// Roll a plugin back to an earlier revision immediately, or disable it if it has none
    ///
    /// The revision stays pinned until `--undo`, `orlop plugin apply`, or a change of a field that the rollback has reverted.
    Rollback(RollbackArgs),
    /// Show a plugin's log and Events
    Logs(LogsArgs),
    /// Show a module's digest, imports and manifest; no cluster is needed
    Inspect {
        /// Source file, directory, module (optionally gzip-compressed), or oci://REFERENCE
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KindArg {
    Scheduler,
    Controller,
    Admission,
    Cloud,
    Planner,
}

impl From<KindArg> for Kind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Scheduler => Self::Scheduler,
            KindArg::Controller => Self::Controller,
            KindArg::Admission => Self::Admission,
            KindArg::Cloud => Self::Cloud,
            KindArg::Planner => Self::Planner,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct NewArgs {
    /// Name of the plugin and its directory, such as `disk-type`; if a built-in plugin has this name, the manifest gets
    /// the prefix `custom-`
    name: String,
    /// Kind of plugin
    #[arg(long, required_unless_present_any = ["example", "lang"])]
    kind: Option<KindArg>,
    /// Start from a copy of an example instead of a template
    #[arg(long, conflicts_with_all = ["kind", "lang"], value_parser = author::example_names())]
    example: Option<String>,
    /// Programming language: rust, python, typescript, js, go, c, or rego for admission; cloud plugins and planners have a template only in rust
    #[arg(long, value_name = "LANGUAGE", default_value = "rust")]
    lang: String,
    /// In Rust, write the manifest and the plugin interface yourself instead of handlers; C has no other way
    #[arg(long, conflicts_with = "example")]
    raw: bool,
    /// Directory in which to create the project
    #[arg(long = "in", value_name = "DIR", default_value = ".")]
    parent: PathBuf,
    /// Path of the Rust SDK, which is `plugins/sdk` in a clone of the repository [default: the clone that contains the
    /// working directory or this binary, or else a copy of the embedded SDK]
    #[arg(long, value_name = "DIR", env = "ORLOP_SDK")]
    sdk: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct BuildArgs {
    /// Source file or directory of the plugin
    #[arg(value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    /// Skip the self-test, and stop when standard input is closed (used internally by `orlop dev`)
    #[arg(long, hide = true)]
    supervised: bool,
    /// Cache directory for compiled plugins (used internally by `orlop dev`)
    #[arg(long, hide = true, requires = "supervised")]
    plugin_cache: Option<PathBuf>,
}

/// Selects the module to run, and its tests.
#[derive(Args, Debug)]
pub(crate) struct ModuleArgs {
    /// Module or source file to use [default: the plugin in PATH, which is built if necessary]
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Directory of the golden tests [default: tests/ in a directory, and tests/NAME/ beside a single file]
    #[arg(long, value_name = "DIR")]
    tests: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct TestArgs {
    /// Source file or directory of the plugin, or a file or directory with gator suites
    #[arg(value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    #[command(flatten)]
    module: ModuleArgs,
    /// Save the actual output as the expected output; review the diff before you commit it
    #[arg(long)]
    update: bool,
    /// With --update, also save failures as expected, such as an invalid configuration or a trap
    #[arg(long, requires = "update")]
    accept_failures: bool,
    /// Print the plugin's log
    #[arg(long)]
    log: bool,
    /// Run a controller until it has settled instead, with a crash, a lost response, an error, a conflict or a stale read at each of its steps in turn
    #[arg(long, conflicts_with = "update")]
    faults: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// Source file or directory of the plugin; its golden tests are the inputs
    #[arg(value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    #[command(flatten)]
    module: ModuleArgs,
    /// Number of synthetic nodes to generate from those in the golden tests
    #[arg(long, value_name = "COUNT", default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    nodes: u32,
    /// Number of waiting jobs to generate from those in a planner's golden tests, whose nodes are used as they are
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    jobs: u32,
    /// Save the results to this file
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Fail if the results are worse than those saved in this file by --save
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    /// Allowed growth of fuel and memory, which are exact, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0)]
    tolerance: f64,
    /// Allowed growth of time, which is noisy, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 100.0)]
    time_tolerance: f64,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
pub(crate) struct RecordArgs {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    /// File to write; compressed if its name ends in .gz
    #[arg(long, short, value_name = "FILE", value_parser = crate::output::file)]
    output: PathBuf,
    /// Stop after this many seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Stop after this many calls
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    calls: u64,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// File written by `orlop plugin record`
    recording: PathBuf,
    /// Source file, directory or module to replay the calls against
    module: PathBuf,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// Old version: a source file, directory or module
    old: PathBuf,
    /// New version: a source file, directory or module
    new: PathBuf,
    /// Compare on this file written by `orlop plugin record`
    #[arg(long, value_name = "FILE", conflicts_with = "tests")]
    recording: Option<PathBuf>,
    /// Compare on the golden tests in this directory [default: those of the new version, or tests]
    #[arg(long, value_name = "DIR")]
    tests: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
pub(crate) struct ApplyArgs {
    /// Source file, project, directory of policies, module (optionally gzip-compressed), or oci://REFERENCE
    file: PathBuf,
    /// Name of the Plugin object [default: the existing object of this plugin, or a name derived from the manifest]
    #[arg(long)]
    name: Option<String>,
    /// Plugin configuration: a JSON object, or a JSON or YAML file (`-` for standard input) [default: the current one]
    #[arg(long, value_name = "JSON|FILE")]
    config: Option<String>,
    /// Absolute path from which every master reads the module (`spec.source.file`), instead of uploading it
    #[arg(long, value_name = "PATH", conflicts_with = "image")]
    at: Option<String>,
    /// Registry reference from which the masters pull the same module (`spec.source.image`), such as
    /// oci://registry.example.org/team/quota:1.2
    #[arg(long, value_name = "REFERENCE")]
    image: Option<String>,
    /// Signature of the module in base64, or a file that contains it [default: none; the previous version's signature
    /// is removed]
    #[arg(long, value_name = "TEXT|FILE")]
    signature: Option<String>,
    /// Sign the module with this ed25519 private key (PEM)
    #[arg(long, value_name = "FILE", conflicts_with = "signature")]
    key: Option<PathBuf>,
    #[command(flatten)]
    endpoints: grants::EndpointArgs,
    /// Grant the permissions that the manifest requests; you must hold them yourself
    #[arg(long)]
    grant: bool,
    #[command(flatten)]
    roles: grants::BindArgs,
    /// Confine a controller or an admission plugin, and its grants, to these namespaces [default: the current ones]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    namespaces: Option<Vec<String>>,
    /// Remove the confinement, so that the plugin and its grants apply to the whole cluster
    #[arg(long, conflicts_with = "namespaces")]
    all_namespaces: bool,
    #[command(flatten)]
    policy: policy_flags::PolicyArgs,
    /// Run this module in shadow mode until `orlop plugin promote`, within the budgets of `spec.rollout`: its decisions are compared but not used
    #[arg(long)]
    shadow: bool,
    /// Let this revision of a policy or scheduling rule decide even if it fails on existing objects; later revisions are tried again
    #[arg(long)]
    skip_trial: bool,
    /// What to do with the finalizers that this update drops, unless `spec.strandedFinalizers` names them: `remove` them
    /// without the plugin's cleanup, or `keep` them [default: the cluster refuses the update if objects have them]
    #[arg(long, value_name = "ACTION")]
    finalizers: Option<finalizers::FinalizerAction>,
    /// Print the objects for git or kubectl instead of applying them; no cluster is needed
    #[arg(long, value_name = "client", num_args = 0..=1, require_equals = true, default_missing_value = "client", value_parser = ["client"], hide_possible_values = true, conflicts_with = "finalizers")]
    dry_run: Option<String>,
    /// Whether to enable a scheduler plugin that is in no profile.
    #[arg(skip)]
    enables: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    audit: audit::AuditFlags,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    /// How long to wait for the cluster to load the plugin; 0 waits without a limit
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = orlop_roles::flags::duration::duration)]
    timeout: Duration,
}

#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct NameArgs {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct RollbackArgs {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    /// Revision number from `orlop plugin history` [default: the active revision during a rollout, otherwise the
    /// previous one]
    #[arg(long, value_name = "REVISION", conflicts_with = "undo")]
    to: Option<i64>,
    /// Undo a rollback and return to the revision in the object's spec
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct LogsArgs {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    /// Keep streaming new lines
    #[arg(long, short)]
    follow: bool,
    /// Number of recent lines to show; the master keeps the last 1,000 since it started
    #[arg(long, value_name = "LINES", default_value_t = 200)]
    tail: usize,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    plugin: NameArgs,
    #[command(flatten)]
    output: Output,
}

impl PluginCommand {
    /// Returns the argument that names a plugin in the cluster.
    fn plugin_name(&mut self) -> Option<(&mut String, &ClusterFlags)> {
        match self {
            Self::Status(ShowArgs { plugin, .. })
            | Self::History(ShowArgs { plugin, .. })
            | Self::Grant(grants::GrantArgs { plugin, .. })
            | Self::Revoke(grants::RevokeArgs { plugin, .. })
            | Self::Finalizers(finalizers::FinalizersArgs { plugin, .. })
            | Self::Delete(delete::DeleteArgs { plugin, .. }) => Some((&mut plugin.name, &plugin.connection)),
            Self::Record(RecordArgs { name, connection, .. })
            | Self::Logs(LogsArgs { name, connection, .. })
            | Self::Promote(PromoteArgs { name, connection, .. })
            | Self::Rollback(RollbackArgs { name, connection, .. })
            | Self::Rbac(rbac::RbacArgs { name: Some(name), connection, .. }) => Some((name, connection)),
            _ => None,
        }
    }
}

/// Runs one command.
pub(crate) fn run(mut command: PluginCommand) -> ExitCode {
    if let Some((name, flags)) = command.plugin_name()
        && let Err(error) =
            block_on(async { lookup::resolve_name(&connection::open(flags).await?, name).await })
    {
        return exit_code(Err(error));
    }

    let ended = match command {
        PluginCommand::New(args) => author::new(args),
        PluginCommand::Types { path } => sdk::types(&path),
        PluginCommand::Upgrade { directory } => sdk::upgrade(&directory),
        PluginCommand::Build(args) if args.supervised => watch::build::run_in_child(args),
        PluginCommand::Build(args) => author::build(&args),
        PluginCommand::Test(args) => author::test(&args),
        PluginCommand::Bench(args) => author::bench(&args),
        PluginCommand::Replay(args) => author::replay(&args),
        PluginCommand::Diff(args) => author::diff(&args),
        PluginCommand::Inspect { file, output } => block_on(inspect::inspect(&file, output)),
        PluginCommand::Enable(args) => block_on(profiles::enable(args)),
        PluginCommand::Disable(args) => block_on(profiles::disable(args)),
        PluginCommand::Status(args) => block_on(status::status(args)),
        PluginCommand::Grant(args) => block_on(grants::grant(args)),
        PluginCommand::Rbac(args) => block_on(rbac::print(args)),
        PluginCommand::Revoke(args) => block_on(grants::revoke(args)),
        PluginCommand::Audit(args) => block_on(audit::audit(args)),
        PluginCommand::Push(args) => block_on(registry::push(args)),
        PluginCommand::Search { place, output } => block_on(registry::search(&place, output)),
        PluginCommand::Record(args) => block_on(streams::record(args)),
        PluginCommand::Logs(args) => block_on(streams::logs(args)),
        PluginCommand::Apply(args) => block_on(apply::apply(*args)),
        PluginCommand::Check(args) => check::run(&args),
        PluginCommand::Catalog(args) => catalog::run(args),
        PluginCommand::List(args) => block_on(list::list(args)),
        PluginCommand::Interpreters(args) => block_on(interpreters::run(args)),
        PluginCommand::Delete(args) => block_on(delete::delete(args)),
        PluginCommand::Finalizers(args) => block_on(finalizers::decide(args)),
        PluginCommand::History(args) => block_on(revisions::history(args)),
        PluginCommand::Promote(args) => block_on(revisions::promote(args)),
        PluginCommand::Rollback(args) => block_on(revisions::rollback(args)),
    };
    exit_code(ended)
}

/// Prints the error of a command, if it has one.
pub(super) fn exit_code(ended: anyhow::Result<Verdict>) -> ExitCode {
    match ended {
        Ok(Verdict::Success) => ExitCode::SUCCESS,
        Ok(Verdict::Failure) => ExitCode::from(1),
        // The reader of the output, such as `head`, has seen enough.
        Err(error)
            if error
                .downcast_ref::<std::io::Error>()
                .is_some_and(|e| e.kind() == std::io::ErrorKind::BrokenPipe) =>
        {
            ExitCode::from(2)
        }
        Err(error) => {
            eprintln!("error: {}", format_error(&error));
            ExitCode::from(2)
        }
    }
}
