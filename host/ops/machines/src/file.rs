//! `machines.yaml`: which machines a cluster has, and how they are reached.

use crate::api::Record;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::names::{dns1123_subdomain, label_value, qualified_name};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

/// Bytes of the file, and of each one that it names for the machines.
const MOST: u64 = 1 << 20;
/// Flags that are not the user's to give, and what says it instead.
const OURS: [(&str, &str); 7] = [
    ("--node-name", "`name` says it"),
    ("--node-ip", "`address` says it"),
    ("--data-dir", "`dataDir` says it"),
    ("--virtual-ip", "`virtualIP` says it"),
    ("--join", "machines are joined by themselves"),
    ("--server", "machines are joined by themselves"),
    ("--token", "machines are joined by themselves"),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Text {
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

/// What is said of one machine, or of many.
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

/// What `ssh` is told beside its own configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Ssh {
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) identity_file: Option<PathBuf>,
}

/// A machine as it should be.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Of its node.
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

    /// Of all its files; empty where it has none.
    pub(crate) fn digest(&self) -> String {
        if self.files.is_empty() {
            return String::new();
        }
        hex::encode(Sha256::digest(serde_json::to_vec(&self.files).unwrap_or_default()))
    }
}

/// The file, checked.
#[derive(Debug)]
pub struct File {
    /// Masters first.
    pub machines: Vec<Wanted>,
    pub(crate) program: Option<PathBuf>,
    pub(crate) ssh: Ssh,
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MOST + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(bytes.len() as u64 <= MOST, "{} is larger than 1 MiB", path.display());
    Ok(bytes)
}

/// Whether a text is one word for `ssh`, systemd and a shell, and none of `ssh`'s options.
pub(crate) fn is_word(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._:@".contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(plain)
}

/// Whether it is a path that leads down only.
fn leads_down(path: &str) -> bool {
    path.split('/').all(|part| is_word(part) && part != "." && part != "..")
}

impl File {
    /// Reads it; paths in it begin at its folder.
    ///
    /// # Errors
    /// With the place of the mistake.
    pub fn read(path: &Path) -> Result<Self> {
        let text = read(path)?;
        Self::parse(&text, path.parent().unwrap_or(Path::new(""))).with_context(|| path.display().to_string())
    }

    pub(crate) fn parse(text: &[u8], directory: &Path) -> Result<Self> {
        let text: Text = orlop_yaml::from_slice(text)?;
        ensure!(!text.masters.is_empty(), "`masters` is empty; a cluster needs one, or three to outlive one");
        for (key, all) in
            [("all", &text.all), ("allMasters", &text.all_masters), ("allWorkers", &text.all_workers)]
        {
            let is_general = all.name.is_none() && all.host.is_none() && all.address.is_none();
            ensure!(is_general, "`{key}` cannot have a name, a host or an address");
        }
        let (mut machines, mut taken) = (Vec::new(), BTreeSet::new());
        // Masters remember their virtual IP until they are started with `none`.
        if let Some(ip) = text.virtual_ip.as_ref().filter(|ip| *ip != "none") {
            let ip: Ipv4Addr = ip.parse().context("virtualIP must be an IPv4 address, or `none`")?;
            taken.extend([format!("the address {ip}")]);
        }
        let workers = text.workers.as_deref().unwrap_or_default();
        for (key, group, entries) in
            [("masters", &text.all_masters, &*text.masters), ("workers", &text.all_workers, workers)]
        {
            for (at, entry) in entries.iter().enumerate() {
                let mut machine =
                    wanted([&text.all, group, entry], directory).with_context(|| format!("{key}[{at}]"))?;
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
                    ensure!(!taken.contains(&one), "{key}[{at}]: {one} stands twice");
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

/// What the entries say together; the last is the machine's own.
fn wanted(entries: [&Entry; 3], directory: &Path) -> Result<Wanted> {
    let [.., own] = entries;
    let name = own.name.clone().context("it has no `name`")?;
    if let Some(fault) = dns1123_subdomain(&name).first() {
        bail!("`{name}` cannot be a node's name: {fault}");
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
            ensure!(
                leads_down(to) && to != "orlop.env",
                "files: `{to}` must be a path below /etc/orlop, as policies/plugins.yaml"
            );
            let text =
                String::from_utf8(read(&directory.join(from))?).ok().filter(|text| !text.contains('\0'));
            machine.files.insert(to.clone(), text.with_context(|| format!("{} is no text", from.display()))?);
        }
    }
    for word in std::iter::once(&machine.record.host).chain(&machine.record.user) {
        ensure!(is_word(word), "`{word}` is no host or user for ssh");
    }
    if let Some(directory) = &machine.data_dir {
        ensure!(
            directory.strip_prefix('/').is_some_and(leads_down),
            "dataDir: `{directory}` must be a plain, absolute path"
        );
    }
    for (key, value) in &machine.record.labels {
        if let Some(fault) = qualified_name(key).into_iter().chain(label_value(value)).next() {
            bail!("the label `{key}: {value}`: {fault}");
        }
    }
    for flag in &flags {
        // Only its name is shown: a value may be a secret.
        let name = flag.split(['=', ' ']).next().unwrap_or_default();
        if let Some((_, instead)) = OURS.iter().find(|(ours, _)| *ours == name) {
            bail!("flags: leave out {name}; {instead}");
        }
        let is_plain = flag.chars().all(|c| c.is_ascii_graphic() && !"\"'\\$`".contains(c));
        ensure!(
            name.starts_with("--") && is_plain,
            "flags: write `{name}` as --flag=value, without spaces, quotes, \\ and $"
        );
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
    fn a_machine_has_what_all_have_unless_it_says_otherwise() {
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
    fn mistakes_are_named_with_their_place() {
        for (entry, said) in [
            ("{name: m}", "workers[0]: the name m stands twice"),
            ("{name: w, host: m}", "the host m:22 stands twice"),
            ("{name: W_}", "cannot be a node's name"),
            ("{host: w}", "no `name`"),
            ("{name: w, host: -v}", "no host or user"),
            ("{name: w, flags: [--token=hush]}", "leave out --token"),
            ("{name: w, flags: ['--log hush']}", "write `--log` as"),
            ("{name: w, dataDir: /}", "absolute path"),
            ("{name: w, files: {../passwd: x}}", "below /etc/orlop"),
            ("{name: w, files: {x: /not/there}}", "cannot read /not/there"),
            ("{name: w, labels: {a: 'b c'}}", "the label"),
            ("{name: w, adress: x}", "unknown field `adress`"),
        ] {
            let text = format!("masters: [{{name: m}}]\nworkers: [{entry}]");
            let error = format!("{:#}", File::parse(text.as_bytes(), Path::new("")).unwrap_err());
            assert!(error.contains(said) && !error.contains("hush"), "{entry}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_file_is_refused_or_has_plain_words(at in 0..GOOD.len(), put in "[ -~\n]{0,6}") {
            let text = format!("{}{put}{}", &GOOD[..at], &GOOD[at + 1..]);
            for machine in File::parse(text.as_bytes(), Path::new("")).into_iter().flat_map(|file| file.machines) {
                assert!(is_word(&machine.record.host) && !machine.flags.concat().contains([' ', '"', '$', '\n']));
            }
        }
    }
}
