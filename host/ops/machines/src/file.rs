//! `machines.yaml`, which lists a cluster's machines and how to reach them.

use crate::query::Record;
use orlop_apimachinery::names::{dns1123_subdomain, label_value, qualified_name};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

/// Maximum size of the file, and of each file that it copies to machines.
const MAX_BYTES: u64 = 1 << 20;
/// Flags that the user must not set, and what sets them instead.
const MANAGED_FLAGS: [(&str, &str); 7] = [
    ("--node-name", "`name` sets it"),
    ("--node-ip", "`address` sets it"),
    ("--data-dir", "`dataDir` sets it"),
    ("--virtual-ip", "`virtualIP` sets it"),
    ("--join", "machines are joined automatically"),
    ("--server", "machines are joined automatically"),
    ("--token", "machines are joined automatically"),
];

type Result<T, E = FileError> = std::result::Result<T, E>;

/// `machines.yaml` is invalid. Messages never include the value of a flag, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Says in which file or entry `source` is.
    #[error("{position}")]
    At { position: String, source: Box<Self> },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{} is larger than 1 MiB", .0.display())]
    TooLarge(PathBuf),
    #[error("{} is not a text file", .0.display())]
    NotText(PathBuf),
    #[error(transparent)]
    Yaml(#[from] orlop_yaml::Error),
    #[error("`masters` is empty; a cluster needs one master, or three for high availability")]
    NoMasters,
    #[error("`{0}` cannot have a name, a host or an address")]
    NotShareable(&'static str),
    #[error("virtualIP must be an IPv4 address, or `none`")]
    VirtualIp(#[source] std::net::AddrParseError),
    #[error("{0} is used twice")]
    Duplicate(String),
    #[error("the machine has no `name`")]
    NoName,
    #[error("`{name}` is not a valid node name: {reason}")]
    InvalidName { name: String, reason: String },
    #[error("files: `{0}` must be a path below /etc/orlop, such as policies/plugins.yaml")]
    InvalidDestination(String),
    #[error("`{0}` is not a valid host or user for ssh")]
    InvalidHost(String),
    #[error("dataDir: `{0}` must be a plain, absolute path")]
    InvalidDataDir(String),
    #[error("the label `{key}: {value}` is invalid: {reason}")]
    InvalidLabel { key: String, value: String, reason: String },
    #[error("flags: remove {name}; {instead}")]
    ManagedFlag { name: String, instead: &'static str },
    #[error("flags: write `{0}` as --flag=value, without spaces, quotes, \\ and $")]
    InvalidFlag(String),
}

impl FileError {
    fn at(self, position: String) -> Self {
        Self::At { position, source: Box::new(self) }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawFile {
    #[serde(rename = "virtualIP")]
    virtual_ip: Option<String>,
    program: Option<PathBuf>,
    #[serde(default)]
    ssh: Ssh,
    #[serde(default)]
    all: Entry,
    #[serde(default)]
    all_masters: Entry,
    #[serde(default)]
    all_workers: Entry,
    masters: Vec<Entry>,
    workers: Option<Vec<Entry>>,
}

/// The settings of one machine, or the defaults for a group.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Entry {
    name: Option<String>,
    host: Option<String>,
    address: Option<IpAddr>,
    user: Option<String>,
    port: Option<u16>,
    data_dir: Option<String>,
    prepare: Option<String>,
    flags: Vec<String>,
    labels: BTreeMap<String, String>,
    files: BTreeMap<String, PathBuf>,
}

/// Options for `ssh`, in addition to its own configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Ssh {
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) identity_file: Option<PathBuf>,
}

/// The desired state of a machine.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// The node name.
    pub name: String,
    pub is_master: bool,
    /// All flags of its `orlop server` or `orlop agent`.
    pub flags: Vec<String>,
    pub(crate) record: Record,
    pub(crate) data_dir: Option<String>,
    pub(crate) prepare: Vec<String>,
    /// Contents, by their paths below `/etc/orlop`.
    pub(crate) files: BTreeMap<String, String>,
}

impl Wanted {
    /// `server` or `agent`.
    #[must_use]
    pub const fn role(&self) -> &'static str {
        if self.is_master { "server" } else { "agent" }
    }

    /// Returns the digest of all its files, or an empty string if it has none.
    pub(crate) fn digest(&self) -> String {
        if self.files.is_empty() {
            return String::new();
        }
        hex::encode(Sha256::digest(serde_json::to_vec(&self.files).unwrap_or_default()))
    }
}

/// A validated `machines.yaml`.
#[derive(Debug)]
pub struct File {
    /// Masters first.
    pub machines: Vec<Wanted>,
    pub(crate) program: Option<PathBuf>,
    pub(crate) ssh: Ssh,
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    read.map_err(|source| FileError::Read { path: path.to_owned(), source })?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(FileError::TooLarge(path.to_owned()));
    }
    Ok(bytes)
}

/// Returns whether `text` is a single word for `ssh`, systemd and a shell, and cannot be taken for an option.
pub(crate) fn is_word(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:@".contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(plain)
}

/// Returns whether `path` is a relative path without `.` or `..`.
fn is_safe_relative_path(path: &str) -> bool {
    path.split('/').all(|part| is_word(part) && part != "." && part != "..")
}

impl File {
    /// Reads the file. Paths in it are relative to its directory.
    ///
    /// # Errors
    /// [`FileError`], with the position of the mistake.
    pub fn read(path: &Path) -> Result<Self> {
        let text = read(path)?;
        Self::parse(&text, path.parent().unwrap_or(Path::new("")))
            .map_err(|error| error.at(path.display().to_string()))
    }

    pub(crate) fn parse(text: &[u8], directory: &Path) -> Result<Self> {
        let text: RawFile = orlop_yaml::from_slice(text)?;
        if text.masters.is_empty() {
            return Err(FileError::NoMasters);
        }
        for (key, all) in
            [("all", &text.all), ("allMasters", &text.all_masters), ("allWorkers", &text.all_workers)]
        {
            let is_general = all.name.is_none() && all.host.is_none() && all.address.is_none();
            if !is_general {
                return Err(FileError::NotShareable(key));
            }
        }
        let (mut machines, mut taken) = (Vec::new(), BTreeSet::new());
        // Masters remember their virtual IP until they are started with `none`.
        if let Some(ip) = text.virtual_ip.as_ref().filter(|ip| *ip != "none") {
            let ip: Ipv4Addr = ip.parse().map_err(FileError::VirtualIp)?;
            taken.extend([format!("the address {ip}")]);
        }
        let workers = text.workers.as_deref().unwrap_or_default();
        for (key, group, entries) in
            [("masters", &text.all_masters, &*text.masters), ("workers", &text.all_workers, workers)]
        {
            for (at, entry) in entries.iter().enumerate() {
                let mut machine = wanted([&text.all, group, entry], directory)
                    .map_err(|error| error.at(format!("{key}[{at}]")))?;
                machine.is_master = key == "masters";
                machine.flags.extend(
                    text.virtual_ip
                        .as_ref()
                        .filter(|_| machine.is_master)
                        .map(|ip| format!("--virtual-ip={ip}")),
                );
                let Record { host, port, .. } = &machine.record;
                let own =
                    [format!("the name {}", machine.name), format!("the host {host}:{}", port.unwrap_or(22))];
                for one in own.into_iter().chain(entry.address.map(|ip| format!("the address {ip}"))) {
                    if taken.contains(&one) {
                        return Err(FileError::Duplicate(one).at(format!("{key}[{at}]")));
                    }
                    taken.insert(one);
                }
                machines.push(machine);
            }
        }
        let near = |path: Option<PathBuf>| {
            path.map(|path| if path.starts_with("~") { path } else { directory.join(path) })
        };
        let ssh =
            Ssh { config_file: near(text.ssh.config_file), identity_file: near(text.ssh.identity_file) };
        Ok(Self { machines, program: near(text.program), ssh })
    }
}

/// Merges the entries. The last is the machine's own and takes precedence.
fn wanted(entries: [&Entry; 3], directory: &Path) -> Result<Wanted> {
    let [.., own] = entries;
    let name = own.name.clone().ok_or(FileError::NoName)?;
    if let Some(problem) = dns1123_subdomain(&name).first() {
        return Err(FileError::InvalidName { reason: problem.to_string(), name });
    }
    let host = own.host.clone().or(own.address.map(|ip| ip.to_string())).unwrap_or_else(|| name.clone());
    let mut machine = Wanted { record: Record { host, ..Record::default() }, ..Wanted::default() };
    let mut flags: Vec<&String> = Vec::new();
    for entry in entries {
        machine.record.user = entry.user.clone().or(machine.record.user);
        machine.record.port = entry.port.or(machine.record.port);
        machine.data_dir = entry.data_dir.clone().or(machine.data_dir);
        machine.prepare.extend(entry.prepare.clone());
        machine.record.labels.extend(entry.labels.clone());
        flags.retain(|general| {
            !entry.flags.iter().any(|flag| flag.split('=').next() == general.split('=').next())
        });
        flags.extend(&entry.flags);
        for (to, from) in &entry.files {
            if !is_safe_relative_path(to) || to == "orlop.env" {
                return Err(FileError::InvalidDestination(to.clone()));
            }
            let text =
                String::from_utf8(read(&directory.join(from))?).ok().filter(|text| !text.contains('\0'));
            machine.files.insert(to.clone(), text.ok_or_else(|| FileError::NotText(from.clone()))?);
        }
    }
    for word in std::iter::once(&machine.record.host).chain(&machine.record.user) {
        if !is_word(word) {
            return Err(FileError::InvalidHost(word.clone()));
        }
    }
    if let Some(directory) = &machine.data_dir
        && !directory.strip_prefix('/').is_some_and(is_safe_relative_path)
    {
        return Err(FileError::InvalidDataDir(directory.clone()));
    }
    for (key, value) in &machine.record.labels {
        if let Some(problem) = qualified_name(key).into_iter().chain(label_value(value)).next() {
            return Err(FileError::InvalidLabel {
                key: key.clone(),
                value: value.clone(),
                reason: problem.to_string(),
            });
        }
    }
    for flag in &flags {
        // Show only the flag's name, because its value may be a secret.
        let name = flag.split(['=', ' ']).next().unwrap_or_default();
        if let Some((_, instead)) = MANAGED_FLAGS.iter().find(|(ours, _)| *ours == name) {
            return Err(FileError::ManagedFlag { name: name.to_owned(), instead });
        }
        let is_plain = flag.chars().all(|c| c.is_ascii_graphic() && !"\"'\\$`".contains(c));
        if !name.starts_with("--") || !is_plain {
            return Err(FileError::InvalidFlag(name.to_owned()));
        }
    }
    machine.flags.push(format!("--node-name={name}"));
    machine.flags.extend(own.address.map(|ip| format!("--node-ip={ip}")));
    machine.flags.extend(flags.into_iter().cloned());
    Ok(Wanted { name, ..machine })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "virtualIP: 192.0.2.9\nall: {user: admin, flags: [--log=info, --proxy-mode=auto], labels: {a: b}}\n\
        masters: [{name: m, address: 192.0.2.1, flags: [--log=debug]}]\nworkers: [{name: w, user: root, labels: {a: c}}]\n";

    #[test]
    fn machine_inherits_defaults_unless_it_overrides_them() {
        let file = File::parse(GOOD.as_bytes(), Path::new("")).unwrap();
        let [master, worker] = &file.machines[..] else { panic!() };
        let flags = "--node-name=m --node-ip=192.0.2.1 --proxy-mode=auto --log=debug --virtual-ip=192.0.2.9";
        assert_eq!((&*master.flags.join(" "), &*master.record.host), (flags, "192.0.2.1"));
        assert_eq!((worker.record.user.as_deref(), &*worker.record.labels["a"]), (Some("root"), "c"));
        assert_eq!((worker.role(), &*worker.record.host, worker.flags.len()), ("agent", "w", 3));
    }

    #[test]
    fn the_virtual_ip_can_be_removed() {
        let with = |ip| File::parse(GOOD.replace("192.0.2.9", ip).as_bytes(), Path::new(""));
        assert_eq!(with("none").unwrap().machines[0].flags.last().unwrap(), "--virtual-ip=none");
        assert!(with("nowhere").is_err());
    }

    #[test]
    fn errors_name_their_position() {
        for (entry, output) in [
            ("{name: m}", "workers[0]: the name m is used twice"),
            ("{name: w, host: m}", "the host m:22 is used twice"),
            ("{name: W_}", "not a valid node name"),
            ("{host: w}", "no `name`"),
            ("{name: w, host: -v}", "not a valid host or user"),
            ("{name: w, flags: [--token=hush]}", "remove --token"),
            ("{name: w, flags: ['--log hush']}", "write `--log` as"),
            ("{name: w, dataDir: /}", "absolute path"),
            ("{name: w, files: {../passwd: x}}", "below /etc/orlop"),
            ("{name: w, files: {x: /not/there}}", "cannot read /not/there"),
            ("{name: w, labels: {a: 'b c'}}", "the label"),
            ("{name: w, adress: x}", "unknown field `adress`"),
        ] {
            let text = format!("masters: [{{name: m}}]\nworkers: [{entry}]");
            let error =
                orlop_apimachinery::ErrorChain(&File::parse(text.as_bytes(), Path::new("")).unwrap_err())
                    .to_string();
            assert!(error.contains(output) && !error.contains("hush"), "{entry}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn damaged_file_is_rejected_or_shell_safe(at in 0..GOOD.len(), put in "[ -~\n]{0,6}") {
            let text = format!("{}{put}{}", &GOOD[..at], &GOOD[at + 1..]);
            for machine in File::parse(text.as_bytes(), Path::new("")).into_iter().flat_map(|file| file.machines) {
                assert!(is_word(&machine.record.host) && !machine.flags.concat().contains([' ', '"', '$', '\n']));
            }
        }
    }
}
