//! The flags of `orlop plugin apply` that set the mode and the scope of a policy.

use clap::{Args, ValueEnum};
use orlop_plugin::manifest::policy::{ExistingViolations, Mode, Workloads};
use orlop_plugin_admin::policy_settings::{FailurePolicy, PolicyFlags};

#[derive(Args, Debug)]
pub(super) struct PolicyArgs {
    /// Whether a policy denies the requests that violate it, or only warns [default: the current setting, that of the
    /// source, or deny]
    #[arg(long, ignore_case = true)]
    mode: Option<ModeArg>,
    /// What happens to a workload whose pods the policy would deny [default: the current setting, that of the source, or
    /// warn]
    #[arg(long, value_name = "ACTION", ignore_case = true)]
    workloads: Option<WorkloadsArg>,
    /// What happens to an update that keeps an object's violations, and adds none [default: the current setting, that of
    /// the source, or deny]
    #[arg(long, value_name = "ACTION", ignore_case = true)]
    existing_violations: Option<ExistingViolationsArg>,
    /// What happens if the plugin fails [default: the current setting, that of the source, or fail; ignore in mode warn]
    #[arg(long, value_name = "POLICY", ignore_case = true)]
    failure_policy: Option<FailurePolicyArg>,
    /// Namespaces that the policy does not check, with `*` for any text; an empty value exempts none [default: the
    /// current ones, or those of the source]
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',')]
    exempt_namespaces: Option<Vec<String>>,
    /// Check only the namespaces with these labels, such as `env=prod,!legacy`; an empty value selects all [default: the
    /// current selector, or that of the source]
    #[arg(long, value_name = "SELECTOR")]
    namespace_selector: Option<String>,
    /// Check only the objects with these labels; an empty value selects all [default: the current selector, or that of the
    /// source]
    #[arg(long, value_name = "SELECTOR")]
    object_selector: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ModeArg {
    Deny,
    Warn,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum WorkloadsArg {
    Warn,
    Deny,
    Ignore,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ExistingViolationsArg {
    Deny,
    Allow,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FailurePolicyArg {
    Fail,
    Ignore,
}

impl From<PolicyArgs> for PolicyFlags {
    fn from(args: PolicyArgs) -> Self {
        Self {
            mode: args.mode.map(|mode| match mode {
                ModeArg::Deny => Mode::Deny,
                ModeArg::Warn => Mode::Warn,
            }),
            workloads: args.workloads.map(|action| match action {
                WorkloadsArg::Warn => Workloads::Warn,
                WorkloadsArg::Deny => Workloads::Deny,
                WorkloadsArg::Ignore => Workloads::Ignore,
            }),
            existing_violations: args.existing_violations.map(|action| match action {
                ExistingViolationsArg::Deny => ExistingViolations::Deny,
                ExistingViolationsArg::Allow => ExistingViolations::Allow,
            }),
            failure_policy: args.failure_policy.map(|policy| match policy {
                FailurePolicyArg::Fail => FailurePolicy::Fail,
                FailurePolicyArg::Ignore => FailurePolicy::Ignore,
            }),
            exempt_namespaces: args.exempt_namespaces,
            namespace_selector: args.namespace_selector,
            object_selector: args.object_selector,
        }
    }
}
