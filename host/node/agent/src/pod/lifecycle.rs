//! Lifecycle hooks: postStart and preStop.

use super::probe::http;
use orlop_container::{Runtime, RuntimeError};
use orlop_types::core::v1::{Container, LifecycleHandler};
use std::net::IpAddr;
use std::time::Duration;

/// The timeout of a hook that has no deadline of its own.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Why a hook failed. It is only logged, because the output may contain secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HookError {
    #[error("command '{command}' exited with {code}: {output}")]
    Exit { command: String, code: i32, output: String },
    #[error("command '{command}'")]
    Exec {
        command: String,
        #[source]
        source: RuntimeError,
    },
    #[error(transparent)]
    Http(#[from] http::HttpError),
    #[error("invalid handler: tcpSocket hooks are not supported")]
    Unsupported,
}

/// Runs a hook to completion.
///
/// # Errors
/// Fails if the hook cannot be run or its command exits with an error.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    hook: &LifecycleHandler,
    spec: &Container,
    container_id: &str,
    pod_ip: Option<IpAddr>,
    limit: Option<Duration>,
) -> Result<(), HookError> {
    let limit = limit.unwrap_or(DEFAULT_TIMEOUT);
    if let Some(exec) = &hook.exec {
        let command = exec.command.clone().unwrap_or_default();
        let shown = command.join(" ");
        return match runtime.exec_probe(container_id, command, limit).await {
            Ok(r) if r.exit_code == 0 => Ok(()),
            Ok(r) => {
                let mut output = r.stdout;
                output.extend_from_slice(&r.stderr);
                output.truncate(1024);
                let output = String::from_utf8_lossy(&output).into_owned();
                Err(HookError::Exit { command: shown, code: r.exit_code, output })
            }
            Err(source) => Err(HookError::Exec { command: shown, source }),
        };
    }
    if let Some(get) = &hook.http_get {
        // As upstream, any response counts as success, whatever its status code.
        http::get(get, spec, pod_ip, http::LIFECYCLE, limit).await?;
        return Ok(());
    }
    if let Some(sleep) = &hook.sleep {
        let time = Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0));
        tokio::time::sleep(time.min(limit)).await;
        return Ok(());
    }
    Err(HookError::Unsupported)
}
