//! Authentication and authorization on the node's port and the API server's, from another host.

use crate::pods::{logs_of, pod};
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, capture, repository};
use std::process::Command;

struct Caller<'a>(&'a Cluster);

impl Caller<'_> {
    /// Returns the status code and the body.
    fn ask(&self, port: u16, path: &str, credentials: &[&str]) -> Result<(u16, String)> {
        let url = format!("https://{}:{port}{path}", self.0.netns().address());
        let out = capture(
            Command::new("curl")
                .args(["-sk", "--max-time", "10", "-w", "\n%{http_code}"])
                .args(credentials)
                .arg(url),
        )?;
        let (text, code) = out.stdout.rsplit_once('\n').unwrap_or_default();
        Ok((code.parse().unwrap_or_default(), text.to_owned()))
    }

    /// Returns the `Authorization` header for a new ServiceAccount.
    fn account(&self, name: &str) -> Result<String> {
        self.0.kubectl(&["create", "serviceaccount", name])?;
        Ok(format!("Authorization: Bearer {}", self.0.kubectl(&["create", "token", name])?.trim()))
    }
}

pub(super) fn the_node_requires_authentication_and_authorization(c: &Cluster) -> Result<()> {
    let caller = Caller(c);
    let namespace = c.namespace();
    let plain_user = format!("system:serviceaccount:{namespace}:plain");
    c.apply(&pod(
        "web",
        "containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sh, -c, 'echo hello; sleep 3600']}]",
    ))?;
    logs_of(c, &["web"], "hello")?;

    let of = |directory: &str, name: &str| {
        let directory = if directory.is_empty() {
            repository().join("host/trust/pki/testdata")
        } else {
            c.dir().join(directory)
        };
        ["crt", "key"].map(|kind| directory.join(format!("{name}.{kind}")).to_string_lossy().into_owned())
    };
    let (stranger, admin) = (of("", "version1"), of("data/pki", "admin"));
    let stranger = ["--cert", &stranger[0], "--key", &stranger[1]];
    let admin = ["--cert", &admin[0], "--key", &admin[1]];
    let (plain, reader, operator) =
        (caller.account("plain")?, caller.account("reader")?, caller.account("operator")?);
    let role = |name: &str, resource: &str| -> Result<()> {
        let resource = format!("--resource={resource}");
        c.kubectl(&["create", "clusterrole", name, "--verb=get", &resource])?;
        let (role, account) =
            (format!("--clusterrole={name}"), format!("--serviceaccount={namespace}:{name}"));
        c.kubectl(&["create", "clusterrolebinding", name, &role, &account])?;
        Ok(())
    };
    role("reader", "nodes/stats")?;
    role("operator", "nodes/proxy")?;

    let stats = "/stats/summary";
    let log = &*format!("/containerLogs/{namespace}/web/c");
    let exec = format!("/exec/{namespace}/web/c?command=id&output=1");
    let run = format!("/run/{namespace}/web/c?cmd=id");
    for path in [log, stats, &exec, &run, "/pods", "/healthz", "/metrics/resource"] {
        for nobody in [&[] as &[&str], &stranger, &["-H", "Authorization: Bearer x"]] {
            let (code, text) = caller.ask(10250, path, nobody)?;
            ensure!((code, text.as_str()) == (401, "Unauthorized"), "{path} {nobody:?}: {code} {text}");
        }
        let (code, text) = caller.ask(10250, path, &["-H", &plain])?;
        ensure!(code == 403 && text.contains(&format!("user={plain_user}")), "{path}: {code} {text}");
    }
    for (path, who, wanted) in [
        (stats, &reader, 200),
        (log, &reader, 403),
        (stats, &operator, 403),
        (log, &operator, 200),
        ("/pods", &operator, 200),
        ("/healthz", &operator, 200),
    ] {
        // An untrusted certificate does not invalidate the token that is sent with it.
        let credentials = [&stranger[..], &["-H", who]].concat();
        for credentials in [&credentials[..], &["-H", who]] {
            let (code, text) = caller.ask(10250, path, credentials)?;
            ensure!(code == wanted, "{path} with {credentials:?}: {code} {text}");
        }
    }
    let (code, text) = caller.ask(10250, log, &admin)?;
    ensure!((code, text.as_str()) == (200, "hello\n"), "{code} {text}");

    // The API server's own port.
    let path = "/api/v1/namespaces/default/pods";
    ensure!(caller.ask(6443, path, &stranger)?.0 == 401);
    ensure!(caller.ask(6443, path, &[])?.0 == 403);
    ensure!(caller.ask(6443, path, &admin)?.0 == 200);
    let credentials = [&stranger[..], &["-H", &plain]].concat();
    let (code, text) = caller.ask(6443, path, &credentials)?;
    ensure!(code == 403 && text.contains(&plain_user), "{code} {text}");

    // The API server itself is authorized.
    let said = c.kubectl(&["exec", "web", "--", "echo", "hi"])?;
    ensure!(said == "hi\n", "{said}");
    let summary = c.kubectl(&["get", "--raw", "/api/v1/nodes/node-1/proxy/stats/summary"])?;
    ensure!(summary.contains("\"nodeName\""), "{summary}");
    Ok(())
}
