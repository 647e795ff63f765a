//! `orlop why`: explains a pod's state.

mod attached;
mod devices;
mod text;

use super::server_kind::is_kubernetes;
use super::{ApiAccess, Effect, Output, block_on, terminal};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Reason;
use orlop_client::{ApiError, HttpsClient, check_name};
use orlop_responses::explanation::Explanation;
use serde::Deserialize;
use serde_json::Value;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Requires permission to get the pod. Other nodes are named only if you may list Nodes."
)]
pub(crate) struct WhyArgs {
    /// Name of the pod, optionally with the prefix `pod/`
    #[arg(value_name = "POD")]
    pod: String,
    /// Namespace of the pod [default: the namespace of the kubeconfig's current context]
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    api: ApiAccess,
}

pub(crate) fn run(args: &WhyArgs) -> Result<()> {
    let name = pod_name(&args.pod)?;
    let response = block_on(async {
        let kubeconfigs = args.api.kubeconfigs(Effect::Read).await?;
        let namespace = match &args.namespace {
            Some(namespace) => namespace.clone(),
            None => kubeconfigs.config().await?.default_namespace,
        };
        check_name("namespace", &namespace)?;
        fetch(&kubeconfigs.https_client().await?, &namespace, name).await
    })?;

    // The response also has the fields that only a newer server knows.
    args.output.print(&response, || {
        let explanation = Explanation::deserialize(&response).context(
            "cannot read the server's explanation; use `-o json`, or the server's version of orlop",
        )?;
        terminal::print(&text::render(&explanation, jiff::Timestamp::now()))
    })
}

/// Accepts `NAME`, and `pod/NAME` as kubectl prints it.
fn pod_name(argument: &str) -> Result<&str> {
    let name = match argument.split_once('/') {
        None => argument,
        Some(("po" | "pod" | "pods", name)) => name,
        Some(_) => bail!(
            "{argument:?} is not a pod; pass NAME or pod/NAME, and set the namespace with -n. \
             If a workload has no pods, `kubectl get events` shows why"
        ),
    };
    check_name("pod", name)?;
    Ok(name)
}

async fn fetch(client: &HttpsClient, namespace: &str, name: &str) -> Result<Value> {
    let path = format!("/dashboard/api/why?namespace={namespace}&pod={name}");
    let failed = |error: ApiError| {
        if error.is_not_found() {
            anyhow::anyhow!("pod {name} does not exist in namespace {namespace}; set the namespace with -n")
        } else {
            anyhow::Error::from(error).context(format!("cannot explain pod {namespace}/{name}"))
        }
    };
    match client.raw(Method::GET, &path, Bytes::new()).await {
        Ok(body) => serde_json::from_slice(&body)
            .with_context(|| format!("the server's response to {path} is not an explanation")),
        // The server may lack this path. If the error is about the pod instead, reading the pod repeats it.
        Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => {
            let explanation = if is_kubernetes(client).await {
                attached::explain(client, namespace, name).await
            } else {
                orlop_dashboard::explain_from_status(client, namespace, name).await
            };
            Ok(serde_json::to_value(explanation.map_err(failed)?)?)
        }
        Err(error) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pod_names_are_accepted() {
        for argument in ["web-1.a", "pod/web-1.a", "pods/web-1.a"] {
            assert_eq!(pod_name(argument).unwrap(), "web-1.a");
        }
        for argument in ["", "pod/", "deployment/web", "team/web", "pod/a/b", "..", "a&here", "a b", "Web"] {
            assert!(pod_name(argument).is_err(), "{argument}");
        }
    }
}
