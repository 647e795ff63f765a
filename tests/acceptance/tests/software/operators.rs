//! Programs that create objects through the API.

use crate::software::namespace::{Namespace, expect};
use anyhow::{Result, ensure};
use orlop_tests::wait_for_crds;

/// An operator handles the creation, update and deletion of a custom resource, with status, Events, children and a finalizer.
pub(crate) fn kopf(ns: &Namespace<'_>) -> Result<()> {
    wait_for_crds(|args| ns.kubectl(args))?;
    let greet = |name: &str| {
        ns.apply(&format!(
            "{{apiVersion: example.com/v1, kind: Greeting, metadata: {{name: g}}, spec: {{name: {name}}}}}"
        ))
    };
    greet("world")?;
    ns.wait_for("configmap/g", "{.data.text}", "hello world")?;
    ns.wait_for("greeting/g", "{.status.created.child}", "g")?;
    ns.wait_for("events", "{.items[?(@.involvedObject.kind=='Greeting')].reason}", "Greeted")?;
    greet("again")?;
    ns.wait_for("configmap/g", "{.data.text}", "hello again")?;
    ns.kubectl(&["delete", "greeting", "g", "--timeout=4m"])?;
    let log = ns.kubectl(&["logs", "deployment/operator"])?;
    ensure!(log.contains("goodbye again"), "the finalizer did not wait for the handler:\n{log}");
    expect("left:.", || {
        ns.try_kubectl(&["get", "configmaps", "-l", "app=greeting", "-o", "jsonpath=left:{.items[*].kind}."])
    })
    .map(drop)
}

/// kubespawner starts a user's server, which is reached through the proxy and keeps its files over a restart.
pub(crate) fn jupyterhub(ns: &Namespace<'_>) -> Result<()> {
    let hub = format!("http://{}:8000", ns.service_ip("hub")?);
    let call = |method: &str, path: &str, body: &str, wanted: &str| {
        let (url, token) = (format!("{hub}{path}"), "Authorization: token acceptance-test-token");
        ns.serves(&["-X", method, "-H", token, "-d", body, "-w", " status=%{http_code}", &url], wanted)
    };
    let start = || {
        call("POST", "/hub/api/users/alice/server", "", "status=20")?;
        // The progress is made of the pod's Events.
        let progress = call("GET", "/hub/api/users/alice/server/progress", "", r#""progress": 100"#)?;
        ensure!(progress.contains(r#""ready": true"#), "the server did not start: {progress}");
        Ok(())
    };
    call("POST", "/hub/api/users/alice", "", "status=201")?;
    start()?;
    let (path, file) =
        ("/user/alice/api/contents/note.txt", r#"{"type": "file", "format": "text", "content": "kept"}"#);
    call("PUT", path, file, "status=201")?;
    call("DELETE", "/hub/api/users/alice/server", "", "status=20")?;
    ns.kubectl(&["wait", "--for=delete", "pod/jupyter-alice", "--timeout=4m"])?;
    start()?;
    call("GET", path, "", r#""content": "kept""#).map(drop)
}
