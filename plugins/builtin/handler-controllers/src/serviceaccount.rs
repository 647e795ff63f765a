//! The `serviceaccount-controller`, which creates the default ServiceAccount in every namespace.

use orlop_handlers::{Children, Context, Controller, Object, Resource, Result, kinds};

const ACCOUNTS: Resource = kinds::SERVICE_ACCOUNT.only(&["metadata.name"]);
const NAME: &str = "default";

pub(crate) fn declare(plugin: &mut Controller) {
    plugin.reconcile(&[kinds::NAMESPACE], reconcile).reads(&[ACCOUNTS]).creates(&[ACCOUNTS]);
}

fn reconcile(namespace: Object, ctx: &mut Context) -> Result<Children> {
    if ctx.get_in(ACCOUNTS, namespace.name(), NAME)?.is_some() {
        return Ok(None);
    }

    let mut account = ACCOUNTS.object(NAME);
    account["metadata"]["namespace"] = namespace.name().into();
    match ctx.create(account) {
        Err(error) if error.rejection().is_none_or(|it| it.reason != "AlreadyExists") => Err(error),
        _ => Ok(None),
    }
}
