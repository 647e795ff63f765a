//! One machine: what it is like, and what can be done to it. The doing is in `machine.sh`.

use crate::api::Record;
use crate::file::{Ssh, Wanted};
use crate::ssh::{self, quote};
use crate::version::Version;
use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use sha2::{Digest, Sha256};
use std::io::Read;
use std::path::{Path, PathBuf};

const LIBRARY: &str = concat!(include_str!("../../../../packaging/remove.sh"), include_str!("machine.sh"));
const UNIT: &str = include_str!("../../../../packaging/orlop.service");
const KEEP: &str = include_str!("keep.sh");

/// What is in a data folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Holds {
    #[default]
    Nothing,
    /// A master that is not let in yet.
    Joining,
    Master,
    /// The keys of a master, whose store is gone.
    Storeless,
    Worker,
    /// Things of somebody else.
    Foreign,
}

/// A machine as it is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) holds: Holds,
    pub(crate) data: String,
    pub(crate) runs: bool,
    pub(crate) hostname: String,
    pub(crate) flags: Vec<String>,
    /// Digest of the files that it was given.
    pub(crate) files: String,
    /// The certificates of its cluster's CA.
    pub(crate) authorities: Vec<String>,
    /// Of the program that is installed.
    pub(crate) version: Option<Version>,
    pub(crate) is_packaged: bool,
    pub(crate) has_systemd: bool,
}

impl Facts {
    /// Other lines are passed over: a login may print what it likes.
    pub(crate) fn parse(said: &str) -> Result<Self> {
        let fact = |key: &str| {
            said.lines().rev().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
        };
        let holds = match fact("holds") {
            "nothing" => Holds::Nothing,
            "joining" => Holds::Joining,
            "master" => Holds::Master,
            "storeless" => Holds::Storeless,
            "worker" => Holds::Worker,
            "foreign" => Holds::Foreign,
            _ => bail!("the machine has not run the script; it needs a shell, and dd"),
        };
        let blocks = fact("ca").split("-----").filter(|block| !block.is_empty() && !block.contains(' '));
        Ok(Self {
            holds,
            data: fact("data").to_owned(),
            runs: !fact("node").is_empty(),
            hostname: fact("hostname").to_lowercase(),
            flags: fact("flags").split_whitespace().map(str::to_owned).collect(),
            files: fact("files").to_owned(),
            authorities: blocks.map(str::to_owned).collect(),
            version: Version::parse(fact("version")),
            is_packaged: !fact("packaged").is_empty(),
            has_systemd: !fact("systemd").is_empty(),
        })
    }

    /// The name under which its node was started, as far as its settings tell.
    pub(crate) fn name(&self) -> Option<&str> {
        let mut words =
            self.flags.iter().flat_map(|flag| flag.splitn(2, '=')).skip_while(|word| *word != "--node-name");
        words.nth(1).or(self.runs.then_some(&self.hostname))
    }

    /// Whether both have data, and of different clusters.
    pub(crate) fn is_stranger_to(&self, other: &Self) -> bool {
        !self.authorities.is_empty()
            && !other.authorities.is_empty()
            && !self.authorities.iter().any(|one| other.authorities.contains(one))
    }
}

/// The program or the Debian package that machines get.
pub(crate) struct Program {
    path: PathBuf,
    pub(crate) digest: String,
    pub(crate) is_package: bool,
}

impl Program {
    /// That at `path`, or the one that runs.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self> {
        let path = path.map_or_else(std::env::current_exe, |path| Ok(path.to_owned()))?;
        let context = || format!("cannot read the program {}", path.display());
        let (mut file, mut magic) = (std::fs::File::open(&path).with_context(context)?, Vec::new());
        file.by_ref().take(8).read_to_end(&mut magic).with_context(context)?;
        let is_package = magic == b"!<arch>\n";
        ensure!(
            is_package || magic.starts_with(b"\x7fELF"),
            "{} is neither a program for Linux nor a Debian package; of a tarball, name its bin/orlop",
            path.display()
        );
        let mut digest = Sha256::new_with_prefix(magic);
        std::io::copy(&mut file, &mut digest).with_context(context)?;
        Ok(Self { path, digest: hex::encode(digest.finalize()), is_package })
    }
}

/// A node that was started.
pub(crate) struct Started {
    /// By the machine's clock.
    pub(crate) since: Timestamp,
    /// `None` where it has ended at once.
    pub(crate) process: Option<u32>,
}

/// A machine, and the way to it.
pub(crate) struct Machine<'a> {
    pub(crate) ssh: &'a Ssh,
    pub(crate) wanted: Wanted,
}

impl<'a> Machine<'a> {
    /// One of which nothing is known but what was noted in the cluster.
    pub(crate) fn recorded(ssh: &'a Ssh, name: &str, record: &Record) -> Self {
        Self { ssh, wanted: Wanted { name: name.to_owned(), record: record.clone(), ..Wanted::default() } }
    }

    pub(crate) fn name(&self) -> &str {
        &self.wanted.name
    }

    async fn feed(&self, script: &str, input: Option<&Path>) -> Result<String> {
        const BEGIN: &str = "-- orlop --\n";
        let data = quote(self.wanted.data_dir.as_deref().unwrap_or_default());
        let script = format!("printf %s '{BEGIN}'\nwanted_data={data}\n{LIBRARY}\n{script}");
        let said = ssh::run(self.ssh, &self.wanted.record, &script, input).await?;
        // What the login has printed comes before.
        let (_, said) =
            said.split_once(BEGIN).context("the machine has not run the script; it needs a shell, and dd")?;
        Ok(said.trim().to_owned())
    }

    /// Runs lines that may call the functions of `machine.sh`.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        self.feed(script, None).await
    }

    pub(crate) async fn facts(&self) -> Result<Facts> {
        Facts::parse(&self.run("facts").await?)
    }

    /// Brings the program to the machine, beside the one that is there, and then runs `then`.
    pub(crate) async fn stage(&self, program: &Program, then: &str) -> Result<String> {
        let name = if program.is_package { "next.deb" } else { "next" };
        self.feed(&format!("receive {name} {}\n{then}", program.digest), Some(&program.path)).await
    }

    /// Makes the machine fit to be a node; `program` where it has none.
    pub(crate) async fn prepare(&self, program: Option<&Program>) -> Result<()> {
        for script in &self.wanted.prepare {
            self.run(&format!("sh -ec {} >&2", quote(script))).await.context("`prepare` has failed")?;
        }
        let runtime = self.wanted.flags.iter().find(|flag| flag.starts_with("--runtime="));
        let check = format!("check {}", runtime.map(|flag| quote(flag)).unwrap_or_default());
        match program {
            Some(program) => self.stage(program, &format!("install_first\n{check}")).await,
            None => self.run(&check).await,
        }
        .map(drop)
    }

    /// The lines that write its settings; with the master and the token by which it joins.
    pub(crate) fn settings(&self, join: Option<(&str, &str)>) -> String {
        let mut flags = self.wanted.flags.clone();
        flags.extend(join.map(|(server, _)| {
            format!("--{}={server}", if self.wanted.is_master { "join" } else { "server" })
        }));
        let token = quote(join.map_or("", |(_, token)| token));
        let files =
            self.wanted.files.iter().map(|(path, text)| format!("put {} {}\n", quote(path), quote(text)));
        let (flags, files) = (quote(&flags.join(" ")), files.collect::<String>());
        format!("configure {flags} {token}\nrenew_files '{}'\n{files}", self.wanted.digest())
    }

    /// Stops the node, runs `between`, and starts the node, also where that has failed. It is one script, which goes on if
    /// the connection breaks.
    pub(crate) async fn restart(&self, between: &str) -> Result<Started> {
        let (role, other, flags) = match self.wanted.is_master {
            true => ("server", "agent", " --policies=/etc/orlop/policies"),
            false => ("agent", "server", ""),
        };
        let unit = UNIT.replace("@ROLE@", role).replace("@OTHER@", other).replace("@FLAGS@", flags);
        let start = format!("start {role} {} {}", quote(&unit), quote(KEEP));
        let script = format!("stop\nset +e\n(set -e\n{between}\n)\nstatus=$?\nset -e\n{start}\nexit $status");
        let said = self.run(&script).await?;
        let mut words = said.lines().last().unwrap_or_default().split(' ');
        // A `date` without nanoseconds leaves their place empty.
        let since = words.next().unwrap_or_default().replace(".%N", "").replace(".Z", "Z");
        let since = since.parse().with_context(|| format!("`{since}` is no time"))?;
        Ok(Started { since, process: words.next().and_then(|pid| pid.parse().ok()) })
    }

    /// Fails with the end of its log where the node has ended since.
    pub(crate) async fn ensure_runs(&self, started: &Started) -> Result<()> {
        let process = started.process.unwrap_or(0);
        let said = self.run(&format!("[ \"$(node)\" = {process} ] || {{ echo ended; last_words; }}")).await?;
        let Some(log) = said.strip_prefix("ended") else { return Ok(()) };
        match log.lines().rev().find_map(|line| line.strip_prefix("error: ")) {
            Some(error) => bail!("the node has ended: {error}"),
            None => bail!("the node has ended; the end of its log:{log}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_are_the_same_while_they_share_a_certificate() {
        let of = |blocks: &[&str]| {
            let ca: String = blocks
                .iter()
                .map(|one| format!("-----BEGIN CERTIFICATE-----{one}-----END CERTIFICATE-----"))
                .collect();
            Facts::parse(&format!("Welcome!\nholds=worker\nflags=--log=x --node-name w\nca={ca}")).unwrap()
        };
        assert!(of(&["a"]).is_stranger_to(&of(&["b"])));
        assert!(!of(&["a"]).is_stranger_to(&of(&["b", "a"])) && !of(&[]).is_stranger_to(&of(&["a"])));
        assert_eq!(of(&[]).name(), Some("w"));
    }

    proptest::proptest! {
        #[test]
        fn a_machine_may_say_anything(said in "((holds|ca|flags|version|x)=(master|[ -~]{0,20})\n){0,6}") {
            if let Ok(facts) = Facts::parse(&said) {
                assert!(!facts.is_stranger_to(&facts));
                facts.name();
            }
        }
    }
}
