//! One machine: its facts and the operations on it, which `machine.sh` implements.

use crate::error::{Error, Result, Stage};
use crate::file::{Ssh, Wanted};
use crate::query::Record;
use crate::ssh::{self, quote};
use crate::version::Version;
use jiff::Timestamp;
use sha2::{Digest, Sha256};
use std::io::Read;
use std::path::{Path, PathBuf};

const LIBRARY: &str = concat!(include_str!("../../../packaging/remove.sh"), include_str!("machine.sh"));
const UNIT: &str = include_str!("../../../packaging/orlop.service");
const KEEP: &str = include_str!("keep.sh");

/// What a data directory contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DataState {
    #[default]
    Nothing,
    /// A master that has not finished joining.
    Joining,
    Master,
    /// A master's keys, without its store.
    Storeless,
    Worker,
    /// Files that do not belong to Orlop.
    Foreign,
}

/// The observed state of a machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) holds: DataState,
    pub(crate) data: String,
    pub(crate) runs: bool,
    pub(crate) hostname: String,
    pub(crate) flags: Vec<String>,
    /// The digest of the files that were copied to it.
    pub(crate) files: String,
    /// The certificates of its cluster's CA.
    pub(crate) authorities: Vec<String>,
    /// The version of the installed binary.
    pub(crate) version: Option<Version>,
    pub(crate) is_packaged: bool,
    pub(crate) has_systemd: bool,
    /// Whether its settings show that it has been a node, whatever its data directory contains.
    pub(crate) is_configured: bool,
    /// Whether its settings forbid it to create a cluster.
    pub(crate) is_guarded: bool,
    /// Whether the data directory contains anything.
    pub(crate) has_entries: bool,
    pub(crate) has_volumes: bool,
}

impl Facts {
    /// Ignores other lines, because login scripts may print anything.
    pub(crate) fn parse(output: &str) -> Result<Self> {
        let fact = |key: &str| {
            output
                .lines()
                .rev()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
                .unwrap_or_default()
        };
        let holds = match fact("holds") {
            "nothing" => DataState::Nothing,
            "joining" => DataState::Joining,
            "master" => DataState::Master,
            "storeless" => DataState::Storeless,
            "worker" => DataState::Worker,
            "foreign" => DataState::Foreign,
            _ => return Err(Error::ScriptNotRun),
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
            is_configured: !fact("configured").is_empty(),
            is_guarded: !fact("guarded").is_empty(),
            has_entries: !fact("entries").is_empty(),
            has_volumes: !fact("volumes").is_empty(),
        })
    }

    /// Describes the data or settings that cleaning the machine would delete, if there are any.
    pub(crate) fn loss(&self) -> Option<String> {
        let data = &self.data;
        if self.has_entries && self.holds != DataState::Foreign {
            return Some(format!("stop its pods, delete {data} with its volumes"));
        }
        self.is_configured
            .then(|| format!("delete its settings ({data} has no node; its disk may not be mounted)"))
    }

    /// Returns the node name that its settings imply, if any.
    pub(crate) fn name(&self) -> Option<&str> {
        let mut fields =
            self.flags.iter().flat_map(|flag| flag.splitn(2, '=')).skip_while(|word| *word != "--node-name");
        fields.nth(1).or(self.runs.then_some(&self.hostname))
    }

    /// Returns whether both machines have data and belong to different clusters.
    pub(crate) fn is_in_other_cluster(&self, other: &Self) -> bool {
        !self.authorities.is_empty()
            && !other.authorities.is_empty()
            && !self.authorities.iter().any(|one| other.authorities.contains(one))
    }
}

/// The binary or Debian package to install on machines.
pub(crate) struct Binary {
    path: PathBuf,
    pub(crate) digest: String,
    pub(crate) is_package: bool,
}

impl Binary {
    /// Opens the file at `path`, or the running binary.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self> {
        let path = path.map_or_else(std::env::current_exe, |path| Ok(path.to_owned()));
        let path = path.map_err(|source| Error::ReadBinary { path: "/proc/self/exe".into(), source })?;
        let unreadable = |source| Error::ReadBinary { path: path.clone(), source };
        let (mut file, mut magic) = (std::fs::File::open(&path).map_err(unreadable)?, Vec::new());
        file.by_ref().take(8).read_to_end(&mut magic).map_err(unreadable)?;
        let is_package = magic == b"!<arch>\n";
        if !is_package && !magic.starts_with(b"\x7fELF") {
            return Err(Error::NotABinary(path));
        }
        let mut digest = Sha256::new_with_prefix(magic);
        std::io::copy(&mut file, &mut digest).map_err(unreadable)?;
        Ok(Self { path, digest: hex::encode(digest.finalize()), is_package })
    }
}

/// A node that was started.
pub(crate) struct Started {
    /// The start time, by the machine's clock.
    pub(crate) since: Timestamp,
    /// `None` if the process exited immediately.
    pub(crate) process: Option<u32>,
}

/// A machine and how to reach it.
pub(crate) struct Machine<'a> {
    pub(crate) ssh: &'a Ssh,
    pub(crate) wanted: Wanted,
}

impl<'a> Machine<'a> {
    /// Creates a machine that is only known from its record in the cluster.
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
        let output = ssh::run(self.ssh, &self.wanted.record, &script, input).await?;
        // Skip the output of login scripts.
        let (_, output) = output.split_once(BEGIN).ok_or(Error::ScriptNotRun)?;
        Ok(output.trim().to_owned())
    }

    /// Runs a script that may call the functions of `machine.sh`.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        self.feed(script, None).await
    }

    pub(crate) async fn facts(&self) -> Result<Facts> {
        Facts::parse(&self.run("facts").await?)
    }

    /// Copies the binary to the machine, next to the installed one, and then runs the script `then`.
    pub(crate) async fn stage(&self, program: &Binary, then: &str) -> Result<String> {
        let name = if program.is_package { "next.deb" } else { "next" };
        self.feed(&format!("receive {name} {}\n{then}", program.digest), Some(&program.path)).await
    }

    /// Prepares the machine to be a node. `program` is set if it has no binary yet.
    pub(crate) async fn prepare(&self, program: Option<&Binary>) -> Result<()> {
        for script in &self.wanted.prepare {
            self.run(&format!("sh -ec {} >&2", quote(script)))
                .await
                .map_err(|error| error.during(Stage::Preparing))?;
        }
        let runtime = self.wanted.flags.iter().find(|flag| flag.starts_with("--runtime="));
        let check = format!("check {}", runtime.map(|flag| quote(flag)).unwrap_or_default());
        match program {
            Some(program) => self.stage(program, &format!("install_first\n{check}")).await,
            None => self.run(&check).await,
        }
        .map(drop)
    }

    /// Returns the script that writes its settings. `join` is the server and token to join with.
    pub(crate) fn settings(&self, join: Option<(&str, &str)>) -> String {
        let mut flags = self.wanted.flags.clone();
        flags.extend(join.map(|(server, _)| {
            format!("--{}={server}", if self.wanted.is_master { "join" } else { "server" })
        }));
        let token = quote(join.map_or("", |(_, token)| token));
        let files =
            self.wanted.files.iter().map(|(path, text)| format!("put {} {}\n", quote(path), quote(text)));
        let (flags, files) = (quote(&flags.join(" ")), files.collect::<String>());
        let names = quote(&Vec::from_iter(self.wanted.files.keys().cloned()).join(" "));
        format!("{files}configure {flags} {token}\nretain_files '{}' {names}", self.wanted.digest())
    }

    /// Stops the node, runs `between`, and starts the node even if that failed. This is one script, which continues if
    /// the connection breaks.
    pub(crate) async fn restart(&self, between: &str) -> Result<Started> {
        let (role, other, flags) = match self.wanted.is_master {
            true => ("server", "agent", " --policies=/etc/orlop/policies"),
            false => ("agent", "server", ""),
        };
        let unit = UNIT.replace("@ROLE@", role).replace("@OTHER@", other).replace("@FLAGS@", flags);
        let start = format!("start {role} {} {}", quote(&unit), quote(KEEP));
        let script = format!("stop\nset +e\n(set -e\n{between}\n)\nstatus=$?\nset -e\n{start}\nexit $status");
        let output = self.run(&script).await?;
        let mut fields = output.lines().last().unwrap_or_default().split(' ');
        // Some `date` implementations do not support nanoseconds.
        let since = fields.next().unwrap_or_default().replace(".%N", "").replace(".Z", "Z");
        let since = since.parse().map_err(|source| Error::InvalidTime { text: since, source })?;
        Ok(Started { since, process: fields.next().and_then(|pid| pid.parse().ok()) })
    }

    /// Fails with the end of the node's log if its process has exited.
    pub(crate) async fn ensure_runs(&self, started: &Started) -> Result<()> {
        let process = started.process.unwrap_or(0);
        let output = self.run(&format!("[ \"$(node)\" = {process} ] || {{ echo ended; log_tail; }}")).await?;
        let Some(log) = output.strip_prefix("ended") else { return Ok(()) };
        match log.lines().rev().find_map(|line| line.strip_prefix("error: ")) {
            Some(error) => Err(Error::NodeFailed(error.to_owned())),
            None => Err(Error::NodeExited(log.to_owned())),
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
        assert!(of(&["a"]).is_in_other_cluster(&of(&["b"])));
        assert!(
            !of(&["a"]).is_in_other_cluster(&of(&["b", "a"])) && !of(&[]).is_in_other_cluster(&of(&["a"]))
        );
        assert_eq!(of(&[]).name(), Some("w"));
    }

    #[test]
    fn volumes_or_settings_without_keys_count_as_data() {
        let loss = |output| Facts::parse(output).unwrap().loss();
        assert!(loss("holds=nothing\nentries=yes").unwrap().contains("volumes"));
        assert!(loss("holds=nothing\nconfigured=yes").unwrap().contains("settings"));
        assert_eq!(loss("holds=nothing"), None);
        assert_eq!(loss("holds=foreign\nentries=yes"), None);
    }

    #[test]
    fn deleting_data_never_enters_a_bind_mount() {
        let script = r#"
            data=$PWD/link program=/nonexistent
            disable() { :; }
            mkdir -p disk data/pki data/.hidden/deep data/volumes/pvc-1 && touch disk/file && ln -s data link
            for point in data/share 'data/volumes/pvc-2' 'data/volumes/pvc-3/a 1\[b]'; do
                mkdir -p "$point" && mount --bind disk "$point"
            done
            touch data/volumes/pvc-3/own
            $0
            find . -path './data/volumes/pvc-3/a*' -prune -o -mindepth 1 -print | LC_ALL=C sort | xargs
        "#;
        for command in ["delete_data data", "wipe"] {
            let dir = tempfile::tempdir().unwrap();
            let output = std::process::Command::new("unshare")
                .args(["--mount", "sh", "-c", &format!("{LIBRARY}{script}"), command])
                .current_dir(dir.path())
                .output()
                .unwrap();

            assert!(output.status.success(), "{command}: {output:?}");
            assert_eq!(
                String::from_utf8_lossy(&output.stdout).trim(),
                "./data ./data/share ./data/share/file ./data/volumes ./data/volumes/pvc-2 \
                 ./data/volumes/pvc-2/file ./data/volumes/pvc-3 ./disk ./disk/file ./link",
                "{command}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn facts_parser_never_panics(output in "((holds|ca|flags|version|x)=(master|[ -~]{0,20})\n){0,6}") {
            if let Ok(facts) = Facts::parse(&output) {
                assert!(!facts.is_in_other_cluster(&facts));
                facts.name();
            }
        }
    }
}
