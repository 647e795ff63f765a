//! Runs Debian's etcdctl against one member.

use super::servers::{Site, TIMEOUT, call, orlop, put};
use crate::wire::{PutRequest, PutResponse, method};
use orlop_raft::Options;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

const ADMIN: &str = "pki/admin";

/// `user` is the path of the client's certificate and key, or empty for none.
fn spawn(site: &Site, user: &str, line: &str) -> Child {
    let mut command = Command::new("etcdctl");
    command.current_dir(site.directory.path()).args([
        "--cacert=pki/ca.crt",
        "--command-timeout=30s",
        "--endpoints",
        &site.url(0),
    ]);
    if !user.is_empty() {
        command.args([format!("--cert={user}.crt"), format!("--key={user}.key")]);
    }
    command
        .args(line.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command.spawn().expect("etcdctl is missing: install Debian's package etcd-client")
}

/// Returns etcdctl's output with whitespace collapsed. Text after ` < ` is passed as standard input.
async fn run(site: &Site, user: &str, line: &str) -> String {
    let (line, input) = line.split_once(" < ").unwrap_or((line, ""));
    let mut child = spawn(site, user, line);
    child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
    let out = tokio::time::timeout(TIMEOUT * 2, child.wait_with_output()).await.unwrap().unwrap();
    String::from_utf8([out.stdout, out.stderr].concat())
        .unwrap()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// An expected value that starts with `*` is matched as a substring.
async fn expect(site: &Site, user: &str, all: &[(&str, &str)]) {
    for (line, expected) in all {
        let said = run(site, user, line).await;
        assert!(
            expected.strip_prefix('*').map_or(said == *expected, |part| said.contains(part)),
            "{line}: {said}"
        );
    }
}

async fn until(site: &Site, line: &str, holds: impl Fn(&str) -> bool) {
    let started_at = Instant::now();
    while !holds(&run(site, ADMIN, line).await) {
        assert!(started_at.elapsed() < TIMEOUT, "{line}: {}", run(site, ADMIN, line).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Reads `count` lines from a running command.
async fn lines(child: &mut Child, count: usize) -> Vec<String> {
    let (mut all, mut read) = (BufReader::new(child.stdout.as_mut().unwrap()).lines(), Vec::new());
    while read.len() < count {
        read.push(tokio::time::timeout(TIMEOUT, all.next_line()).await.unwrap().unwrap().unwrap());
    }
    read
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_leases_locks_and_maintenance() {
    let site = orlop(Options::default()).await;
    let mut watch = spawn(&site, ADMIN, "watch --prefix /a --rev=2 --prev-kv");
    expect(
        &site,
        ADMIN,
        &[
            ("put /a/1 one", "OK"),
            ("put /a/2 two", "OK"),
            ("get --prefix /a --keys-only --order=DESCEND", "/a/2 /a/1"),
            ("txn < value(\"/a/1\") = \"one\"\n\ndel /a/1\n\nget /a/2\n\n", "SUCCESS 1"),
            ("get /a/1 --rev=3", "/a/1 one"),
            ("lock door echo inside", "inside"),
            ("member list", &format!("*1, started, a, https://, {}, false", site.url(0))),
            ("member add b --peer-urls=https://127.0.0.1:1", "*orlop server --join"),
            ("endpoint health", "*is healthy"),
            ("endpoint status", "*1, 3.5.21,"),
            ("endpoint hashkv -w json", "*\"hash\":"),
            ("move-leader 1", "*Leadership transferred from 1 to 1"),
            ("snapshot save backup", "*Snapshot saved at backup"),
            ("user get kubernetes-admin", "*Roles: root"),
        ],
    )
    .await;
    assert_eq!(lines(&mut watch, 11).await.join(" "), "PUT /a/1 one PUT /a/2 two DELETE /a/1 one /a/1 ");
    assert_eq!(orlop_raft::inspect(&site.file("backup")).unwrap().keys, 1);
    expect(
        &site,
        ADMIN,
        &[
            ("compact 4", "compacted revision 4"),
            ("get /a/1 --rev=3", "*required revision has been compacted"),
        ],
    )
    .await;

    let mut leader = spawn(&site, ADMIN, "elect office me");
    assert_eq!(lines(&mut leader, 2).await[1], "me");
    assert_eq!(lines(&mut spawn(&site, ADMIN, "elect office --listen"), 2).await[1], "me");

    let lease = run(&site, ADMIN, "lease grant 5").await.split(' ').nth(1).unwrap().to_owned();
    let renewer = spawn(&site, ADMIN, &format!("lease keep-alive {lease}"));
    expect(
        &site,
        ADMIN,
        &[
            (&format!("put /held x --lease={lease}"), "OK"),
            (&format!("lease timetolive {lease} --keys"), "*attached keys([/held])"),
            ("lease list", &format!("*{lease}")),
        ],
    )
    .await;
    drop(renewer);
    until(&site, "get /held", str::is_empty).await;
    expect(&site, ADMIN, &[(&format!("lease timetolive {lease}"), "*already expired")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_determines_client_permissions() {
    let site = orlop(Options::default()).await;
    orlop_pki::store_client(&site.file("pki"), &site.file("app"), "app", "write=/app/,read=/shared/")
        .unwrap();
    let lease = run(&site, ADMIN, "lease grant 900").await.split(' ').nth(1).unwrap().to_owned();
    expect(&site, ADMIN, &[(&format!("put /shared/a 1 --lease={lease}"), "OK")]).await;
    let denied = "*permission denied";
    expect(
        &site,
        "app/client",
        &[
            ("put /app/a 1", "OK"),
            ("get --prefix /shared/", "/shared/a 1"),
            ("role list", "write=/app/ read=/shared/"),
            ("put /shared/a 2", denied),
            ("get --from-key /app/", denied),
            ("watch --prefix /", denied),
            ("lock /shared/door true", denied),
            (&format!("lease revoke {lease}"), denied),
            ("snapshot save stolen", denied),
            ("member remove 1", denied),
        ],
    )
    .await;
    expect(&site, "pki/node-client", &[("get /app/a", denied)]).await;
    // A certificate from another CA is rejected, and so is a client without one.
    for stranger in ["pki/front-proxy-client", ""] {
        expect(&site, stranger, &[("get /app/a", "*a valid client certificate")]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_raises_an_alarm_that_ends_when_keys_are_deleted() {
    let site = orlop(Options { quota_bytes: 16 << 20, ..Options::default() }).await;
    let (client, noise) =
        (site.client(), || (0..1 << 15).flat_map(|_| rand::random::<[u8; 16]>()).collect::<Vec<u8>>());
    put(&client, "small", "stays").await;
    let mut written = 0;
    let refusal = loop {
        let request =
            PutRequest { key: format!("big/{written}").into(), value: noise().into(), ..Default::default() };
        match call::<PutResponse>(&client, method::PUT, &request).await {
            Ok(_) => written += 1,
            Err(status) => break status,
        }
        assert!(written < 100, "the quota is never reached");
    };
    assert!(
        written > 20 && refusal.message() == "etcdserver: mvcc: database space exceeded",
        "{written}: {refusal}"
    );
    expect(
        &site,
        ADMIN,
        &[
            ("alarm list", "memberID:1 alarm:NOSPACE"),
            ("alarm disarm", "*clears automatically"),
            ("get small", "small stays"),
            ("del --prefix big/", &written.to_string()),
        ],
    )
    .await;
    until(&site, "alarm list", str::is_empty).await;
    expect(&site, ADMIN, &[("put small again", "OK"), ("defrag", "*Finished defragmenting")]).await;
}
