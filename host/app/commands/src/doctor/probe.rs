//! Gives `orlop doctor --probe` its API clients and signals.

use anyhow::Result;
use kube::api::AttachParams;
use orlop_doctor::Report;
use orlop_doctor::probe_pods::{self, ExecRequest, ExecResult};
use orlop_kubeconfig::Kubeconfigs;
use orlop_types::core::v1::Pod;
use std::io::Write;
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};

const MAX_OUTPUT: u64 = 64 << 10;

pub(super) async fn run(kubeconfigs: &Kubeconfigs, selector: &str, report: &mut Report) -> Result<()> {
    let client = kubeconfigs.https_client().await?;
    let streaming = kubeconfigs.kube_client().await?;

    // The handlers are installed before anything is created, so that it is always deleted.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let interrupted = async || {
        tokio::select! {
            _ = interrupt.recv() => {
                // Ctrl-C also stops the reader of a pipe, such as `tee`, and `eprintln!` would then panic.
                let _ = writeln!(std::io::stderr(), "Deleting the probe's pods…");
            }
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    };

    eprintln!("Running a pod on each node…");
    probe_pods::run(&client, selector, async |request| exec(&streaming, request).await, interrupted, report)
        .await;
    Ok(())
}

async fn exec(client: &kube::Client, request: ExecRequest) -> ExecResult {
    let pods = kube::Api::<Pod>::namespaced(client.clone(), &request.namespace);
    let parameters = AttachParams::default().container(request.container).stderr(false);
    let mut process = pods.exec(&request.pod, request.command, &parameters).await?;
    let (stdout, status) = process.stdout().zip(process.take_status()).ok_or("the session has no streams")?;

    let mut output = String::new();
    stdout.take(MAX_OUTPUT).read_to_string(&mut output).await?;

    let status = status.await.ok_or("the connection was closed before the command exited")?;
    if status.status.as_deref() != Some("Success") {
        return Err(status.message.unwrap_or_else(|| "the command failed".to_owned()).into());
    }
    Ok(output)
}
