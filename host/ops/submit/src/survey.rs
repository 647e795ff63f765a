//! Finds what a script takes from the client: environment variables, and directories that the job may not have.
//!
//! It follows the scripts that it calls. It reads words and not the shell's grammar, so it misses a computed path.
//! `commands/directory.sh` checks those while the script runs.

use crate::Context;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The most paths that are looked up.
const MAX_LOOKUPS: usize = 20_000;
/// The longest path, which also bounds the values of assignments.
const MAX_PATH: usize = 4096;
/// Each pod stores these paths.
const MAX_ABSENT: usize = 32;
/// How deeply scripts may call each other.
const MAX_DEPTH: u8 = 8;
/// These can precede or follow a path.
const SEPARATORS: [char; 6] = [' ', '\t', '=', '<', '>', ','];
/// A job can create directories in these.
const TEMPORARY: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// The file system of the client.
pub trait Files {
    /// Returns the text of a small regular file.
    fn read(&self, path: &Path) -> Option<String>;
    /// Returns the canonical path of a directory that exists.
    fn directory(&self, path: &Path) -> Option<PathBuf>;
    /// Whether the user can keep data in a directory, unlike in one of the system.
    fn is_writable(&self, directory: &Path) -> bool;
}

#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The client's variables whose names appear in the scripts.
    pub(crate) variables: BTreeSet<String>,
    /// The directories that the client has but does not share, if the scripts enter them or may keep data in them.
    pub(crate) unshared: BTreeSet<PathBuf>,
    /// Some of the directories that the scripts name, which the user neither has nor can create.
    pub(crate) absent: BTreeSet<PathBuf>,
}

impl Survey {
    pub(crate) fn new(
        script: &str,
        arguments: &[String],
        start: &Path,
        context: &Context,
        files: &dyn Files,
    ) -> Self {
        let mut values = context.variables.clone();
        // The job has a temporary directory of its own, unless the client's is shared.
        values.remove("TMPDIR");
        values.extend(
            (1..).zip(arguments).map(|(number, value): (u32, _)| (number.to_string(), value.clone())),
        );
        values.insert("SLURM_SUBMIT_DIR".to_owned(), context.directory.display().to_string());
        values.extend(context.home.iter().map(|home| ("HOME".to_owned(), home.display().to_string())));

        let mut reader = Reader {
            context,
            files,
            values,
            roots: context.shared_directories().filter_map(|it| files.directory(it)).collect(),
            bases: vec![start.to_owned()],
            created: Vec::new(),
            inputs: BTreeSet::new(),
            followed: BTreeSet::new(),
            lookups: 0,
            survey: Self::default(),
        };
        reader.read(script, 0);
        for argument in arguments {
            reader.read_paths(argument);
        }

        // These come last, because a long list can use up all lookups.
        reader.read_inputs();
        reader.survey
    }
}

struct Reader<'a> {
    context: &'a Context,
    files: &'a dyn Files,
    /// The client's variables, and the assignments so far.
    values: BTreeMap<String, String>,
    /// The canonical paths of the shared directories.
    roots: Vec<PathBuf>,
    /// The directories in which a relative path may be meant.
    bases: Vec<PathBuf>,
    created: Vec<PathBuf>,
    /// The words of the lines that read a file or a command's output into the shell.
    inputs: BTreeSet<String>,
    /// Each file, and whether a shell runs it.
    followed: BTreeSet<(PathBuf, bool)>,
    lookups: usize,
    survey: Survey,
}

impl Reader<'_> {
    fn read(&mut self, text: &str, depth: u8) {
        self.read_names(text);
        for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
            let code = line.split_once(" # ").map_or(line, |(code, _)| code);
            for command in code.replace(['"', '\''], "").split([';', '|', '&', '(', ')', '`']) {
                self.read_command(command, depth);
                self.read_paths(command);

                if ["$(", "`", "done <"].iter().any(|it| code.contains(it)) {
                    let words: Vec<_> = command.split(SEPARATORS).map(|word| self.expand(word)).collect();
                    self.inputs.extend(words);
                }
            }
        }
    }

    fn read_names(&mut self, text: &str) {
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let words = lines.flat_map(|line| line.split(|c| !is_in_name(c)));
        let names = words.filter(|word| self.context.variables.contains_key(*word));
        self.survey.variables.extend(names.map(str::to_owned));
    }

    fn read_command(&mut self, command: &str, depth: u8) {
        let mut program = "";
        for word in command.split_whitespace().filter(|word| !word.starts_with('-')) {
            let assignment = word.split_once('=').filter(|(name, _)| name.chars().all(is_in_name));
            match (std::mem::take(&mut program), assignment) {
                (_, Some((name, value))) => drop(self.values.insert(name.to_owned(), self.expand(value))),
                ("cd" | "pushd", _) => self.enter(word),
                ("mkdir", _) => {
                    self.created.push(self.expand(word).into());
                    program = "mkdir";
                }
                ("bash" | "sh" | "source" | ".", _) if word != "cd" => self.follow(word, true, depth),
                _ if matches!(word, "echo" | "printf") => return,
                _ if matches!(word, "cd" | "pushd" | "mkdir" | "bash" | "sh" | "source" | ".") => {
                    program = word
                }
                _ if word.contains(['.', '/', '$']) => self.follow(word, false, depth),
                _ => {}
            }
        }
    }

    /// If a command fails to read or write its data, the script usually continues without it.
    fn read_paths(&mut self, command: &str) {
        for word in command.split(SEPARATORS) {
            let known = self.known_part(word);
            if !known.contains('/') {
                continue;
            }

            for path in self.candidates(&known) {
                let existing = path.ancestors().find_map(|it| Some((it, self.files.directory(it)?)));
                let Some((directory, target)) = existing else { continue };

                let is_available =
                    is_temporary(directory) || self.is_shared(&target) || self.is_in_job(directory);
                if self.files.is_writable(&target) {
                    self.survey.unshared.extend((!is_available).then(|| directory.to_owned()));
                } else if self.survey.absent.len() < MAX_ABSENT {
                    let missing = path.ancestors().find(|it| it.parent() == Some(directory));
                    self.survey.absent.extend(missing.map(Path::to_owned));
                }
            }
        }
    }

    /// Reads the paths in files such as an array's list of samples.
    fn read_inputs(&mut self) {
        let words = std::mem::take(&mut self.inputs);
        let paths: BTreeSet<_> = words.iter().flat_map(|word| self.candidates(word)).collect();

        for path in paths {
            let text = self.files.read(&path).unwrap_or_default();
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                self.read_paths(line);
            }
        }
    }

    /// Of `/scratch/run-$ID`, the parent is known.
    fn known_part(&self, word: &str) -> String {
        let word = self.expand(word);
        match word.split_once('$') {
            Some((start, _)) => start.rsplit_once('/').map_or("", |(parent, _)| parent).to_owned(),
            None => word,
        }
    }

    /// Replaces the known variables. An unknown one remains as `$`.
    fn expand(&self, word: &str) -> String {
        let mut parts = word.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();

        for part in parts {
            let reference = part.trim_start_matches('{');
            let (name, rest) =
                reference.split_at(reference.find(|c| !is_in_name(c)).unwrap_or(reference.len()));
            let braced = rest.split_once('}').filter(|_| part.starts_with('{'));
            let (operation, rest) = braced.unwrap_or(("", rest));

            let default = operation.strip_prefix(":-");
            expanded += self.values.get(name).map(String::as_str).or(default).unwrap_or("$");
            expanded += rest;
            if expanded.len() > MAX_PATH {
                return "$".to_owned();
            }
        }
        expanded
    }

    /// Returns what a path could mean.
    fn candidates(&mut self, path: &str) -> BTreeSet<PathBuf> {
        let bases = self.bases.iter().take(MAX_LOOKUPS.saturating_sub(self.lookups));
        self.lookups += bases.len();
        bases.map(|base| self.context.resolve(base, path)).collect()
    }

    fn follow(&mut self, word: &str, is_run: bool, depth: u8) {
        let word = self.expand(word);
        for path in self.candidates(&word) {
            if depth >= MAX_DEPTH || !self.followed.insert((path.clone(), is_run)) {
                continue;
            }

            let Some(text) = self.files.read(&path) else { continue };
            let interpreter = text.lines().next().filter(|line| line.starts_with("#!"));
            if is_run || word.ends_with(".sh") || interpreter.is_some_and(|line| line.contains("sh")) {
                self.read(&text, depth + 1);
            } else if word.ends_with(".py") || interpreter.is_some() {
                self.read_names(&text);
            }
        }
    }

    fn enter(&mut self, word: &str) {
        let known = self.known_part(word);

        let mut shared = Vec::new();
        let mut unshared = Vec::new();
        for path in self.candidates(&known) {
            // Of a directory that the script creates, the job must see the part that exists.
            let is_created = self.created.iter().any(|created| created.starts_with(&path));
            let mut parents = path.ancestors().take(if is_created { usize::MAX } else { 1 });
            let path = parents.find(|it| self.files.directory(it).is_some()).unwrap_or(&path).to_owned();

            match self.files.directory(&path).map(|it| self.is_shared(&it)) {
                Some(true) => shared.push(path),
                Some(false) if !self.is_in_job(&path) => unshared.push(path),
                _ => {}
            }
        }

        if shared.is_empty() {
            self.survey.unshared.extend(unshared);
        }
        shared.retain(|path| !self.bases.contains(path));
        self.bases.extend(shared);
    }

    fn is_shared(&self, canonical: &Path) -> bool {
        self.roots.iter().any(|root| canonical.starts_with(root))
    }

    /// Whether a directory is the parent of a mount point, or a temporary one that the script creates.
    fn is_in_job(&self, path: &Path) -> bool {
        let is_created = self.created.iter().any(|created| created.starts_with(path));
        let is_parent = self.context.shared_directories().any(|shared| shared.starts_with(path));
        is_parent || is_created && is_temporary(path)
    }
}

fn is_temporary(path: &Path) -> bool {
    TEMPORARY.iter().any(|it| path.starts_with(it))
}

const fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) struct Client;

    impl Files for Client {
        fn read(&self, path: &Path) -> Option<String> {
            let text = match path.to_str()? {
                "/home/ann/sub/in.sh" => "cd $WORK; bash in.sh; python fit.py data.csv",
                "/home/ann/sub/fit.py" => "os.environ['RATE']",
                "/home/ann/sub/data.csv" => "UNUSED",
                "/home/ann/samples" => "1,/scratch/ann/1.fq",
                _ => return None,
            };
            Some(text.to_owned())
        }

        fn directory(&self, path: &Path) -> Option<PathBuf> {
            match path.to_str()? {
                "/home/ann/link" => Some("/scratch".into()),
                "/home/ann" | "/home/ann/sub" | "/scratch" | "/scratch/ann" | "/tmp/a" | "/opt" => {
                    Some(path.to_owned())
                }
                _ => None,
            }
        }

        fn is_writable(&self, directory: &Path) -> bool {
            directory != "/opt"
        }
    }

    fn survey(script: &str) -> Survey {
        let variables = [("WORK", "/scratch/ann"), ("TMPDIR", "/scratch"), ("RATE", "1"), ("UNUSED", "1")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let context = Context { home: Some("/home/ann".into()), variables, ..Context::default() };
        Survey::new(script, &["/opt".to_owned()], Path::new("/home/ann"), &context, &Client)
    }

    #[test]
    fn called_scripts_are_followed() {
        for script in ["# UNUSED\ncd sub; bash in.sh", "D=~/sub\nsource ${D}/in.sh; $D/fit.py"] {
            assert_eq!(Vec::from_iter(survey(script).variables), ["RATE", "WORK"], "{script}");
        }
    }

    #[test]
    fn a_directory_is_absent_only_if_the_user_cannot_create_it() {
        let survey = survey("for d in /opt /opt/tool/bin /scratch/new; do (cd $d); done");
        assert_eq!(Vec::from_iter(survey.absent), [Path::new("/opt/tool")]);
    }

    #[test]
    fn directories_that_only_the_client_has_are_found() {
        for (script, expected) in [
            ("cd sub; cd ..; cd /missing || cd; cd $UNKNOWN", None),
            ("mkdir -p /tmp/a; cd /tmp/a", None),
            ("cd /tmp/a; mkdir b", Some("/tmp/a")),
            ("main() { builtin cd -P \"${WORK:-.}\"; }; main || exit", Some("/scratch/ann")),
            ("D=/scratch; srun sh -c 'cd\t$D/run-$ID && true'", Some("/scratch")),
            ("A=$(pushd $1 >/dev/null)", Some("/opt")),
            ("cd sub # cd /scratch\necho 'cd /opt'", None),
            ("mkdir -p /scratch/a/b; cd \"/scratch/a/b c\"", Some("/scratch")),
            ("cd ${UNSET:-/scratch}", Some("/scratch")),
            ("cd $TMPDIR", None),
            ("F=$(sed -n 1p samples | cut -d, -f2)", Some("/scratch/ann")),
            ("cp samples sub/", None),
            ("W=$(mktemp -d -p /scratch) && cd $W", Some("/scratch")),
            ("fit --output=$WORK/a.csv >/tmp/a/log", Some("/scratch/ann")),
            ("cp -r results link/; rm -r results", Some("/home/ann/link")),
            ("PATH=/opt/bin; /opt/fit sub/data.csv", None),
            ("cd ~/link/", Some("/home/ann/link")),
            ("sh sub/in.sh", Some("/scratch/ann")),
        ] {
            assert_eq!(
                Vec::from_iter(survey(script).unshared),
                Vec::from_iter(expected.map(PathBuf::from)),
                "{script}"
            );
        }
    }
}
