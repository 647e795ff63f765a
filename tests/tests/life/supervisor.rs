//! A supervisor beside a cluster, with curl for a browser and oathtool for an authenticator.

use crate::doctor;
use crate::life::{kubectl_with, orlop, passed, refused, words};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Output, Running, binary, capture, eventually, repository, succeed};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// The supervisor's machine, and the issuer's.
const BESIDE: u8 = 2;
const PASSWORD: &str = "seven-tired-herons";
const AUDIT: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                     rules: [{level: Metadata, resources: [{resources: [secrets]}], verbs: [create]}]}";

struct Site {
    machines: Machines,
    url: String,
}

impl Site {
    fn command(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Command {
        let mut command = self.machines.lan().command(BESIDE, program);
        command.current_dir(self.machines.dir()).args(words(line));
        command
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.machines.dir().join(file)).unwrap_or_default()
    }

    /// Runs `orlop LINE` with `typed` as its input.
    fn orlop(&self, line: &str, typed: &str) -> Result<Output> {
        let input = self.machines.dir().join("typed");
        fs::write(&input, typed)?;
        capture(self.command(binary()?, line).stdin(File::open(input)?))
    }

    fn supervise(&self, more: &str) -> Result<Running> {
        let line = format!(
            "supervisor --data-dir own --host {address} --hold-ca --backup-to backups --backup-unencrypted --oidc-issuer-url https://{address}:9443 \
             --oidc-client-id cluster --oidc-client-secret-file secret --oidc-ca-file issuer.crt --oidc-admin-groups ops{more}",
            address = self.machines.address(BESIDE)
        );
        let running = Running(
            self.command(binary()?, &line).stderr(File::create(self.machines.dir().join("log"))?).spawn()?,
        );
        eventually("the supervisor to serve", || Ok(self.read("log").contains("--ca-hash").then_some(())))
            .context(self.read("log"))?;
        Ok(running)
    }

    /// `orlop login`, as the log shows it.
    fn login(&self, more: &str) -> Result<String> {
        let log = self.read("log");
        let line = log
            .lines()
            .find_map(|line| line.split_once("with: orlop "))
            .context("the log does not say how")?
            .1;
        Ok(format!("{line} {more}"))
    }

    /// Returns the page on which a browser ends up.
    fn browse(&self, line: &str) -> Result<String> {
        succeed(&mut self.command("curl", &format!("-sSL --cacert trusted -b cookies -c cookies {line}")))
    }

    fn audited(&self, secret: &str) -> Result<()> {
        let find = format!("-rh \"name\":\"{secret}\" own/audit");
        let found = eventually("the audit log to arrive", || {
            Ok(passed(capture(&mut self.command("grep", &find))?).ok())
        });
        ensure!(found.context(self.read("log"))?.lines().count() == 1);
        Ok(())
    }
}

#[test]
fn a_supervisor_issues_logins_and_the_cluster_works_without_it() -> Result<()> {
    let mut machines = Machines::new(1, 2)?;
    let (dir, address) = (machines.dir().to_owned(), machines.address(BESIDE));
    fs::write(dir.join("policy"), AUDIT)?;
    fs::write(dir.join("secret"), "shared\n")?;
    machines.serving = ["policy-file", "log-path"]
        .into_iter()
        .zip(["policy", "audit.log"])
        .map(|(flag, file)| format!("--audit-{flag}={}", dir.join(file).display()))
        .collect();
    machines.bootstrap()?;
    let mut site = Site { machines, url: format!("https://{address}:8443") };
    succeed(&mut site.command(
        "openssl",
        &format!("req -x509 -newkey rsa:2048 -nodes -keyout issuer.key -out issuer.crt -subj /CN=issuer -addext subjectAltName=IP:{address} -addext basicConstraints=CA:FALSE"),
    ))?;
    let script = repository().join("tests/tests/life/issuer.py");
    let _issuer = Running(
        site.command("python3", &format!("{} {address}", script.display())).stderr(Stdio::null()).spawn()?,
    );
    fs::write(dir.join("trusted"), site.read("master-1/data/pki/ca.crt") + &site.read("issuer.crt"))?;

    let join = |token: String| format!(" --server {} --token {token}", site.machines.url(0));
    refused(site.orlop("supervisor --data-dir own", "")?, "orlop token create --master")?;
    refused(
        site.orlop(&format!("supervisor --data-dir own{}", join(site.machines.token(&[])?)), "")?,
        "for workers",
    )?;
    let supervisor = site.supervise(&join(site.machines.token(&["--master"])?))?;

    // The masters have no key that clients trust.
    eventually("the root to be the supervisor's", || {
        Ok(orlop(&site.machines, 0, "certs")?.contains("signs; below the root").then_some(()))
    })?;
    let signing = || orlop_pki::describe(&site.read("master-1/data/pki/ca.crt")).map(|ca| ca.subject);
    eventually("the supervisor to follow", || {
        let kept: Value = serde_json::from_str(&site.read("own/cluster.json"))?;
        let own = orlop_pki::describe(kept["client"]["certificate"].as_str().unwrap_or_default());
        Ok((own.map(|it| it.issuer) == signing()).then_some(()))
    })?;

    by_password(&site)?;
    by_issuer(&site)?;
    site.audited("by-ada")?;
    eventually("a backup", || Ok(site.browse(&site.url)?.contains(".tar.zst").then_some(())))?;

    // Nodes join and users work while the supervisor is down, and it later fetches all their audit events.
    drop(supervisor);
    orlop(&site.machines, 0, "certs retire ca")?;
    ensure!(
        orlop_pki::public_key_hash(&site.read("own/root/root.crt"))
            .is_some_and(|root| site.machines.token(&[]).is_ok_and(|it| it.ends_with(&root)))
    );
    site.machines.join_worker(1, &site.machines.token(&[])?)?;
    site.machines.wait_ready(1)?;
    passed(kubectl_with(&site.machines, &dir.join("eve"), "create secret generic meanwhile")?)?;
    let _supervisor = site.supervise("")?;
    site.audited("meanwhile")?;
    site.audited("by-ada")?;
    ensure!(!site.read("log").contains(PASSWORD) && !site.read("own/logins.log").contains(PASSWORD));

    let guess = || site.browse(&format!("-d user=ada&password=guess&code=1 {}/login", site.url));
    for _ in 0..5 {
        ensure!(guess()?.contains("is wrong"));
    }
    ensure!(guess()?.contains("too many logins"));
    Ok(())
}

fn by_password(site: &Site) -> Result<()> {
    refused(site.orlop("supervisor user add ada --data-dir own", "short\n")?, "12")?;
    let link = passed(site.orlop("supervisor user add ada --data-dir own", &format!("{PASSWORD}\n"))?)?;
    let seed = link.trim().rsplit('=').next().unwrap_or_default();
    let code = succeed(Command::new("oathtool").args(["--totp", "--base32", seed]))?;
    let login = || site.orlop(&site.login("--user ada --output ada")?, &format!("{PASSWORD}\n{code}"));
    passed(login()?)?;
    refused(login()?, "each code works only once")?;
    refused(site.orlop(&format!("login {} --ca-hash {}", site.url, "0".repeat(64)), "")?, "another cluster")?;
    let ada = site.machines.dir().join("ada");
    passed(kubectl_with(&site.machines, &ada, "create secret generic by-ada")?)?;

    let logins = passed(site.orlop("supervisor logins --json --data-dir own", "")?)?;
    let logins: Vec<Value> = logins.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let [first, second] = logins.as_slice() else { anyhow::bail!("{logins:?}") };
    ensure!(first["user"] == "ada" && second["outcome"] == "refused", "{logins:?}");
    let ends = |hours: &str| {
        let script = format!(
            "grep -o 'client-certificate-data: .*' ada | cut -d' ' -f2 | base64 -d | openssl x509 -checkend $(({hours}*3600))"
        );
        capture(site.command("sh", "-c").arg(script)).map(|out| out.stdout.contains("will expire"))
    };
    ensure!(!ends("0")? && ends("2")?);

    let backups = || passed(site.orlop("backup list backups", "")?);
    let before = eventually("a backup", || Ok(backups().ok().filter(|list| list.contains(".tar.zst"))))?;
    passed(site.orlop("supervisor user remove ada --data-dir own", "")?)?;
    eventually("the certificate to be revoked", || {
        Ok(refused(kubectl_with(&site.machines, &ada, "get pods")?, "logged in").ok())
    })?;
    ensure!(orlop(&site.machines, 0, "certs")?.contains(first["id"].as_str().context("no id")?));
    eventually("a backup after the revocation", || Ok((backups()? != before).then_some(())))
}

fn by_issuer(site: &Site) -> Result<()> {
    let is = |claims: Value| fs::write(site.machines.dir().join("claims.json"), claims.to_string());
    let begin = format!("{}/login/oidc", site.url);
    let issuer = format!("https://{}:9443/keys", site.machines.address(BESIDE));
    eventually("the issuer to answer", || Ok(site.browse(&issuer).ok()))?;
    let eve = json!({"email": "eve@example.com", "groups": ["ops"]});
    for (claim, wrong) in [("groups", json!(["<b>"])), ("aud", json!("other")), ("nonce", json!("old"))] {
        let mut claims = eve.clone();
        claims[claim] = wrong;
        is(claims)?;
        ensure!(site.browse(&begin)?.contains("access denied"), "{claim}\n{}", site.read("log"));
    }
    is(eve)?;
    // A browser that did not start this login.
    ensure!(
        succeed(&mut site.command("curl", &format!("-sSL --cacert trusted {begin}")))?
            .contains("log in again")
    );
    ensure!(site.browse(&format!("-d x {}/kubeconfig", site.url))?.contains("log in again"));
    let page = site.browse(&begin)?;
    ensure!(
        ["Logged in as oidc:eve@example.com", "<td>ada</td>", "not an administrator"]
            .iter()
            .all(|it| page.contains(it)),
        "{page}"
    );
    ensure!(
        site.browse(&format!("-d x -H Origin:https://example.com {}/kubeconfig", site.url))?
            .contains("another site")
    );
    ensure!(site.browse(&format!("-d x {}/kubeconfig", site.url))?.contains("client-key-data"));

    // An empty PATH keeps the command from opening a real browser.
    let mut login = site.command("env", "PATH=");
    login.arg(binary()?).args(words(&site.login("--oidc --output eve")?));
    let mut login = Running(login.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?);
    let said = BufReader::new(login.0.stderr.as_mut().context("no output")?)
        .lines()
        .next()
        .context("it says nothing")??;
    ensure!(
        site.browse(said.rsplit(' ').next().unwrap_or_default())?.contains("You are logged in"),
        "{said}"
    );
    ensure!(login.0.wait()?.success());
    let who = passed(kubectl_with(&site.machines, &site.machines.dir().join("eve"), "auth can-i * *")?)?;
    ensure!(who.trim() == "yes");
    Ok(())
}

#[test]
fn a_stopped_supervisor_is_reported_and_follows_a_restored_master() -> Result<()> {
    let mut machines = Machines::new(2, 1)?;
    machines.bootstrap()?;
    let backups = machines.dir().join("backups").display().to_string();
    let supervise = |machines: &Machines, flags: String| {
        let mut command = machines.lan().command(BESIDE, binary()?);
        command
            .args(["supervisor", "--data-dir=own", "--backup-unencrypted", "--backup-to", &backups])
            .args(words(&flags));
        anyhow::Ok(Running(command.current_dir(machines.dir()).spawn()?))
    };
    let status = words("configmap -n kube-system orlop-backup");

    let token = machines.token(&["--master"])?;
    let supervisor = supervise(&machines, format!("--server={} --token={token}", machines.url(0)))?;
    machines.wait_for(0, &status, "{.data.place}", &backups)?;
    drop(supervisor);
    let backdate =
        r#"patch configmap -n kube-system orlop-backup -p {"data":{"last":"2020-01-01T00:00:00Z"}}"#;
    machines.kubectl(0, &words(backdate))?;
    doctor::reports(|args| machines.orlop(0, args), "backup-overdue", "2020-01-01")?;

    // The first backup was taken before there was a status, so only the supervisor can write one.
    machines.power_off(0)?;
    orlop(&machines, 1, &format!("backup restore {backups}"))?;
    machines.restart(&[1])?;
    let _supervisor = supervise(&machines, format!("--server={}", machines.url(1)))?;
    machines.wait_for(1, &status, "{.data.place}", &backups)
}
