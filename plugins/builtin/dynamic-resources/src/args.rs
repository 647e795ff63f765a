//! Kubernetes' DynamicResourcesArgs.

use orlop_sdk::apimachinery::duration;
use orlop_sdk::log;
use orlop_sdk::serde::Deserialize;
use std::time::Duration;

const DEFAULT_BINDING_TIMEOUT: Duration = Duration::from_mins(10);
/// The longest time for which the host lets a pod wait.
const MAX_BINDING_TIMEOUT: Duration = Duration::from_mins(15);

#[derive(Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", default, rename_all = "camelCase")]
struct Args {
    binding_timeout: Option<String>,
    filter_timeout: Option<String>,
}

/// Returns how long a pod may wait for the binding conditions of its devices.
pub(crate) fn binding_timeout(args: &[u8]) -> Result<Duration, String> {
    let args: Args = orlop_sdk::parse_config(args)?;
    if args.filter_timeout.is_some() {
        log::write(
            log::Level::Warn,
            "filterTimeout has no effect: the search for devices is limited by its cost",
        );
    }
    let Some(text) = args.binding_timeout else { return Ok(DEFAULT_BINDING_TIMEOUT) };
    let timeout =
        duration::parse(&text).ok().and_then(|nanos| nanos.try_into().ok()).map(Duration::from_nanos);
    let timeout = timeout.filter(|timeout| timeout.as_secs() > 0);
    let timeout =
        timeout.ok_or_else(|| format!("bindingTimeout must be a duration of at least 1s, not {text:?}"))?;
    if timeout > MAX_BINDING_TIMEOUT {
        log::write(log::Level::Warn, "bindingTimeout is reduced to the maximum of 15m");
    }
    Ok(timeout.min(MAX_BINDING_TIMEOUT))
}
