//! `orlop attach permissions`. It does not contact a cluster.

use super::{DEFAULT_NAMESPACE, Feature};
use crate::Output;
use anyhow::Result;
use orlop_attach::installation::NAME;
use orlop_attach::permissions;
use serde_json::json;

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Print the permissions of `orlop attach observe`
    #[arg(long, conflicts_with_all = ["enable", "manage_grants"])]
    observe: bool,
    /// Print the permissions of `orlop attach run` with these comma-separated features
    #[arg(long, value_name = "FEATURE", value_delimiter = ',', required_unless_present = "observe")]
    enable: Vec<Feature>,
    /// Also let Orlop write the RBAC objects of plugins, which is equivalent to cluster-admin
    #[arg(long)]
    manage_grants: bool,
    /// Namespace of the installation and of the ServiceAccount
    #[arg(long, short, value_name = "NAME", default_value = DEFAULT_NAMESPACE, value_parser = super::namespace)]
    namespace: String,
    /// ServiceAccount that gets the permissions
    #[arg(long, value_name = "NAME", default_value = "orlop")]
    service_account: String,
    /// User that gets the permissions instead of a ServiceAccount
    #[arg(long, value_name = "NAME", conflicts_with = "service_account")]
    user: Option<String>,
    #[command(flatten)]
    output: Output,
}

pub(super) fn print(args: &Args) -> Result<()> {
    let subject = match &args.user {
        Some(user) => json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user }),
        None => {
            json!({ "kind": "ServiceAccount", "namespace": args.namespace, "name": args.service_account })
        }
    };

    let objects = if args.observe {
        permissions::rbac_objects("orlop-observe", &permissions::observe(), &subject)
    } else {
        let mut rules = permissions::run(super::features(&args.enable), &args.namespace);
        if args.manage_grants {
            rules.extend(permissions::manage_grants());
        }

        let mut objects = permissions::rbac_objects(NAME, &rules, &subject);
        objects.extend(permissions::diagnostics_roles(&args.namespace));
        objects
    };

    args.output.print_objects(&objects)
}
