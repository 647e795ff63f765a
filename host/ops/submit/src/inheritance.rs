//! The file that carries the submitter's environment to `launcher/inherit.sh`, so that the Job does not show it.
//!
//! Between `version 1` and `end`, each line is `KIND NAME=VALUE`, escaped for `printf %b`. A kind `if-…` is a condition
//! for the next line. The others say how the launcher sets the variable.

use crate::options::Launch;
use crate::{Plan, environment};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

// In these lists, a `*` matches any ending.
const LOGIN: &str = "HOME USER LOGNAME SHLVL PWD OLDPWD _ HOSTNAME DISPLAY XAUTHORITY KUBECONFIG KRB5CCNAME \
    SSH_* DBUS_* XDG_RUNTIME_DIR XDG_SESSION_*";
/// The node, the launcher or `srun` sets these. Like Slurm, a job inherits the other variables of an enclosing job.
const JOB: &str = "SLURM_JOB_ID SLURM_JOBID SLURM_JOB_USER SLURM_JOB_UID SLURM_JOB_GID SLURM_JOB_NODELIST \
    SLURM_NODELIST SLURM_NODEID SLURM_NODE_ALIASES SLURM_PROCID SLURM_LOCALID SLURM_GTIDS SLURM_TASK_PID SLURMD_* \
    SLURM_TOPOLOGY_* SLURM_RESTART_COUNT SLURM_JOB_GPUS SLURM_GPUS_ON_NODE SLURM_STEP* \
    ORLOP_* KUBERNETES_* JOB_COMPLETION_INDEX LOCALDOMAIN \
    CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES \
    BASH_FUNC_cd%% BASH_FUNC_pushd%% BASH_FUNC__orlop_* BASH_FUNC_command_not_found_handle%%";
/// These describe a job with a `--launch` mode. Other jobs inherit them like any variable.
const LAUNCH: &str = "MASTER_ADDR NODE_RANK WORLD_SIZE PET_*";
/// A `--launch` mode sets these only if the submitter has not.
const DEFAULTS: &str = "OMP_NUM_THREADS MASTER_PORT";
const LISTS: &str = "PATH LD_LIBRARY_PATH LIBRARY_PATH PYTHONPATH MODULEPATH";
const FILES: &str = "BASH_ENV CUDA_HOME JAVA_HOME PYTHONHOME SHELL SSL_CERT_FILE SSL_CERT_DIR CURL_CA_BUNDLE \
    REQUESTS_CA_BUNDLE";
/// Without its program, the host's `module` would do nothing and succeed.
const MODULES: &str = "BASH_FUNC_module%% BASH_FUNC_ml%% BASH_FUNC__module_raw%% LOADEDMODULES _LMFILES_ LMOD_* \
    __LMOD_* _ModuleTable* MODULESHOME MODULES_* __MODULES_*";
/// Assigning one of these would affect the launcher's shell, or its programs. They become arguments of `env`, which
/// other users can see, so a pattern must not match a name such as `OPTUNA_STORAGE`.
const SPECIAL: &str = "BASH BASH_* BASHOPTS BASHPID DIRSTACK EPOCHREALTIME EPOCHSECONDS EUID FUNCNAME FUNCNEST \
    GROUPS HISTCMD HISTFILESIZE HISTSIZE IFS LANG LC_* LD_AUDIT LD_DEBUG* LD_PRELOAD LD_SHOW_AUXV LD_TRACE_* LINENO \
    MAILCHECK OPTARG OPTERR OPTIND PIPESTATUS POSIXLY_CORRECT PPID RANDOM SECONDS SHELLOPTS SRANDOM TMOUT UID \
    _entry _kind _kinds _line _list _name _prefix _rest _value";

impl Plan {
    /// Whether the job is to have all of the submitter's variables.
    #[must_use]
    pub fn exports_all(&self) -> bool {
        let entries = &self.options.job.export;
        entries.is_empty() || entries.iter().any(|entry| entry.eq_ignore_ascii_case("ALL"))
    }

    /// Returns the contents for [`Plan::environment_file`], given the submitter's variables.
    #[must_use]
    pub fn environment(&self, submitter: &BTreeMap<OsString, OsString>) -> String {
        let get = |name: &str| submitter.get(OsStr::new(name));
        let own = environment::variables(self);
        let is_in_launch = get("ORLOP_LAUNCH").is_some();
        let has_copies = self.launch() != Launch::Once;
        let module_program = get("LMOD_CMD").or(get("MODULES_CMD")).or(get("MODULESHOME"));

        let mut text = "version 1\n".to_owned();
        for (raw_name, value) in submitter {
            let name = &*raw_name.to_string_lossy();
            let is_stale = match name {
                "RANK" | "LOCAL_RANK" => is_in_launch || has_copies,
                _ if is_in(DEFAULTS, name) => is_in_launch,
                _ if is_in(LAUNCH, name) => is_in_launch || self.options.launch.is_some(),
                "SLURM_ARRAY_TASK_ID" => self.options.array.is_some(),
                "BASH_ENV" => value.as_encoded_bytes().starts_with(b"/orlop/"),
                _ => is_in(LOGIN, name) || is_in(JOB, name) || own.contains_key(name),
            };
            if is_stale || self.exports.contains_key(name) {
                continue;
            }

            // Slurm resets this one.
            if name == "SLURM_CPUS_PER_TASK" {
                text += &assignment(raw_name, "1".as_ref());
                continue;
            }

            let condition = match name {
                "TMPDIR" => Some(("if-writable", value)),
                _ if is_in("LANG LC_*", name) => Some(("if-locale", value)),
                _ if is_in(FILES, name) => Some(("if-file", value)),
                _ if is_in(MODULES, name) => module_program.map(|program| ("if-file", program)),
                _ => None,
            };
            text.extend(condition.map(|(kind, subject)| line(kind, raw_name, subject)));
            text += &assignment(raw_name, value);
        }

        text.extend(self.exports.iter().map(|(name, value)| assignment(name.as_ref(), value.as_ref())));
        text + "end\n"
    }
}

fn is_in(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|it| it.strip_suffix('*').map_or(it == name, |start| name.starts_with(start)))
}

fn assignment(raw_name: &OsStr, value: &OsStr) -> String {
    let name = &*raw_name.to_string_lossy();
    let is_identifier = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');

    match name {
        // The job's own BASH_ENV reads this one.
        "BASH_ENV" => line("export", "ORLOP_USER_BASH_ENV".as_ref(), value),
        _ if !is_identifier => line("unassignable", raw_name, value),
        _ if is_in(LISTS, name) => line("list", raw_name, value),
        _ if is_in(SPECIAL, name) => line("special", raw_name, value),
        _ => line("export", raw_name, value),
    }
}

fn line(kind: &str, name: &OsStr, value: &OsStr) -> String {
    let escape = |byte: &u8| match byte {
        b' '..=b'~' if *byte != b'\\' => char::from(*byte).to_string(),
        _ => format!("\\0{byte:03o}"),
    };
    let entry = [name.as_encoded_bytes(), value.as_encoded_bytes()].join(&b'=');
    format!("{kind} {}\n", entry.iter().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::assignment;

    #[test]
    fn only_the_shells_own_variables_become_arguments() {
        let kind = |name: &str| assignment(name.as_ref(), "1".as_ref()).split(' ').next().unwrap().to_owned();

        for name in ["OPTUNA_STORAGE", "FUNCTION_KEY", "LD_SDK_KEY", "HISTORY_TOKEN", "EPOCHS", "_token"] {
            assert_eq!(kind(name), "export", "{name}");
        }
        for name in ["OPTIND", "FUNCNEST", "LD_PRELOAD", "_value"] {
            assert_eq!(kind(name), "special", "{name}");
        }
    }
}
