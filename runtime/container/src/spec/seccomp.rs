//! The `RuntimeDefault` seccomp profile, which is containerd's default in table form.
//!
//! Listed system calls are allowed. All others fail with EPERM, including calls that no kernel has yet. The tables
//! follow `contrib/seccomp/seccomp_default.go` of containerd v2, call by call.

use serde_json::{Value, json};

/// Allowed regardless of the container's capabilities.
const ALWAYS: &str = "
accept accept4 access adjtimex alarm bind brk cachestat capget capset chdir chmod chown chown32
clock_adjtime clock_adjtime64 clock_getres clock_getres_time64 clock_gettime clock_gettime64
clock_nanosleep clock_nanosleep_time64 close close_range connect copy_file_range creat dup dup2 dup3
epoll_create epoll_create1 epoll_ctl epoll_ctl_old epoll_pwait epoll_pwait2 epoll_wait epoll_wait_old
eventfd eventfd2 execve execveat exit exit_group faccessat faccessat2 fadvise64 fadvise64_64 fallocate
fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchown32 fchownat fcntl fcntl64 fdatasync
fgetxattr flistxattr flock fork fremovexattr fsetxattr fstat fstat64 fstatat64 fstatfs fstatfs64 fsync
ftruncate ftruncate64 futex futex_requeue futex_time64 futex_wait futex_waitv futex_wake futimesat
getcpu getcwd getdents getdents64 getegid getegid32 geteuid geteuid32 getgid getgid32 getgroups
getgroups32 getitimer getpeername getpgid getpgrp getpid getppid getpriority getrandom getresgid
getresgid32 getresuid getresuid32 getrlimit get_robust_list getrusage getsid getsockname getsockopt
get_thread_area gettid gettimeofday getuid getuid32 getxattr getxattrat inotify_add_watch inotify_init
inotify_init1 inotify_rm_watch io_cancel ioctl io_destroy io_getevents io_pgetevents
io_pgetevents_time64 ioprio_get ioprio_set io_setup io_submit ipc kill landlock_add_rule
landlock_create_ruleset landlock_restrict_self lchown lchown32 lgetxattr link linkat listen listmount
listxattr listxattrat llistxattr _llseek lremovexattr lseek lsetxattr lsm_get_self_attr lsm_list_modules
lsm_set_self_attr lstat lstat64 madvise membarrier memfd_create memfd_secret mincore mkdir mkdirat mknod
mknodat mlock mlock2 mlockall map_shadow_stack mmap mmap2 mprotect mq_getsetattr mq_notify mq_open
mq_timedreceive mq_timedreceive_time64 mq_timedsend mq_timedsend_time64 mq_unlink mremap mseal msgctl
msgget msgrcv msgsnd msync munlock munlockall munmap name_to_handle_at nanosleep newfstatat _newselect
open openat openat2 pause pidfd_open pidfd_send_signal pipe pipe2 pkey_alloc pkey_free pkey_mprotect
poll ppoll ppoll_time64 prctl pread64 preadv preadv2 prlimit64 process_mrelease pselect6 pselect6_time64
pwrite64 pwritev pwritev2 read readahead readlink readlinkat readv recv recvfrom recvmmsg
recvmmsg_time64 recvmsg remap_file_pages removexattr removexattrat rename renameat renameat2
restart_syscall rmdir rseq rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn
rt_sigsuspend rt_sigtimedwait rt_sigtimedwait_time64 rt_tgsigqueueinfo sched_getaffinity sched_getattr
sched_getparam sched_get_priority_max sched_get_priority_min sched_getscheduler sched_rr_get_interval
sched_rr_get_interval_time64 sched_setaffinity sched_setattr sched_setparam sched_setscheduler
sched_yield seccomp select semctl semget semop semtimedop semtimedop_time64 send sendfile sendfile64
sendmmsg sendmsg sendto setfsgid setfsgid32 setfsuid setfsuid32 setgid setgid32 setgroups setgroups32
setitimer setpgid setpriority setregid setregid32 setresgid setresgid32 setresuid setresuid32 setreuid
setreuid32 setrlimit set_robust_list setsid setsockopt set_thread_area set_tid_address setuid setuid32
setxattr setxattrat shmat shmctl shmdt shmget shutdown sigaltstack signalfd signalfd4 sigprocmask
sigreturn socketcall socketpair splice stat stat64 statfs statfs64 statmount statx symlink symlinkat
sync sync_file_range syncfs sysinfo tee tgkill time timer_create timer_delete timer_getoverrun
timer_gettime timer_gettime64 timer_settime timer_settime64 timerfd_create timerfd_gettime
timerfd_gettime64 timerfd_settime timerfd_settime64 times tkill truncate truncate64 ugetrlimit umask
uname unlink unlinkat uretprobe utime utimensat utimensat_time64 utimes vfork vmsplice wait4 waitid
waitpid write writev
";

/// Since this kernel ptrace(2) cannot be used to get around a filter.
const PTRACE: ((u32, u32), &str) = ((4, 8), "process_vm_readv process_vm_writev ptrace");

/// For each architecture: its name in Rust, the seccomp architectures that it runs, and its specific calls.
const ARCHITECTURES: [(&str, &[&str], &str); 8] = [
    ("x86_64", &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"], "arch_prctl modify_ldt"),
    ("aarch64", &["SCMP_ARCH_ARM", "SCMP_ARCH_AARCH64"], ARM),
    ("arm", &[], ARM),
    ("x86", &[], "modify_ldt"),
    ("powerpc64", &[], "sync_file_range2 swapcontext"),
    (
        "s390x",
        &["SCMP_ARCH_S390", "SCMP_ARCH_S390X"],
        "s390_pci_mmio_read s390_pci_mmio_write s390_runtime_instr",
    ),
    ("riscv64", &["SCMP_ARCH_RISCV64"], "riscv_flush_icache riscv_hwprobe"),
    ("loongarch64", &["SCMP_ARCH_LOONGARCH64"], ""),
];

const ARM: &str = "arm_fadvise64_64 arm_sync_file_range sync_file_range2 breakpoint cacheflush set_tls";

/// Allowed to containers that have the capability.
const CAPABILITIES: [(&str, &str); 14] = [
    ("CAP_DAC_READ_SEARCH", "open_by_handle_at"),
    (
        "CAP_SYS_ADMIN",
        "bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount mount_setattr \
         move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns syslog \
         umount umount2 unshare",
    ),
    ("CAP_SYS_BOOT", "reboot"),
    ("CAP_SYS_CHROOT", "chroot"),
    ("CAP_SYS_MODULE", "delete_module init_module finit_module"),
    ("CAP_SYS_PACCT", "acct"),
    ("CAP_SYS_PTRACE", "kcmp pidfd_getfd process_madvise process_vm_readv process_vm_writev ptrace"),
    ("CAP_SYS_RAWIO", "iopl ioperm"),
    ("CAP_SYS_TIME", "settimeofday stime clock_settime clock_settime64"),
    ("CAP_SYS_TTY_CONFIG", "vhangup"),
    ("CAP_SYS_NICE", "get_mempolicy mbind set_mempolicy set_mempolicy_home_node"),
    ("CAP_SYSLOG", "syslog"),
    ("CAP_BPF", "bpf"),
    ("CAP_PERFMON", "perf_event_open"),
];

/// CLONE_NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID and NEWNET.
const NEW_NAMESPACES: u64 = 0x7e02_0000;

/// The harmless arguments of personality(2): Linux, 32-bit Linux, each of these with the kernel version reported as
/// 2.6, and the query for the current personality.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// socket(2) is allowed except for AF_ALG (38) and AF_VSOCK (40). Each range has its own rule, because runc ORs the
/// conditions on one argument within a rule.
const SOCKETS: [(&str, u64); 3] = [("SCMP_CMP_LT", 38), ("SCMP_CMP_EQ", 39), ("SCMP_CMP_GT", 40)];

fn allow(names: &str) -> Value {
    json!({"names": names.split_ascii_whitespace().collect::<Vec<_>>(), "action": "SCMP_ACT_ALLOW"})
}

fn allow_if(name: &str, argument: u32, operator: &str, value: u64) -> Value {
    json!({
        "names": [name],
        "action": "SCMP_ACT_ALLOW",
        "args": [{"index": argument, "value": value, "valueTwo": 0, "op": operator}],
    })
}

/// Returns the profile for a container with these capabilities, on this kernel (major, minor) and architecture (as in
/// `std::env::consts::ARCH`).
pub fn runtime_default(capabilities: &[&str], kernel: (u32, u32), architecture: &str) -> Value {
    let mut rules = vec![allow(ALWAYS)];
    rules.extend(SOCKETS.map(|(operator, family)| allow_if("socket", 0, operator, family)));
    rules.extend(PERSONALITIES.map(|persona| allow_if("personality", 0, "SCMP_CMP_EQ", persona)));
    if kernel >= PTRACE.0 {
        rules.push(allow(PTRACE.1));
    }
    let entry = ARCHITECTURES.iter().find(|(name, ..)| *name == architecture);
    if let Some((.., own)) = entry.filter(|(.., own)| !own.is_empty()) {
        rules.push(allow(own));
    }
    rules.extend(
        CAPABILITIES.iter().filter(|(name, _)| capabilities.contains(name)).map(|(_, names)| allow(names)),
    );
    if !capabilities.contains(&"CAP_SYS_ADMIN") {
        // On s390x, the flags are the second argument.
        let flags = u32::from(architecture == "s390x");
        rules.push(allow_if("clone", flags, "SCMP_CMP_MASKED_EQ", NEW_NAMESPACES));
        // Its flags are behind a pointer, which a filter cannot read: ENOSYS makes libraries use clone.
        rules.push(json!({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS}));
    }
    let architectures = entry.map_or(&[][..], |(_, names, _)| names);
    json!({"defaultAction": "SCMP_ACT_ERRNO", "architectures": architectures, "syscalls": rules})
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the action of the first rule for a call, ignoring arguments.
    fn action(profile: &Value, name: &str) -> String {
        let rules = profile["syscalls"].as_array().unwrap();
        let rule = rules.iter().find(|r| r["names"].as_array().unwrap().iter().any(|n| n == name));
        let action = rule.map_or(&profile["defaultAction"], |r| &r["action"]);
        action.as_str().unwrap().trim_start_matches("SCMP_ACT_").to_lowercase()
    }

    #[test]
    fn calls_by_capability() {
        let plain = runtime_default(&["CAP_CHOWN", "CAP_SYS_CHROOT"], (6, 1), "x86_64");
        for name in
            ["read", "chroot", "ptrace", "clock_adjtime", "mseal", "modify_ldt", "clone", "memfd_secret"]
        {
            assert_eq!(action(&plain, name), "allow", "{name}");
        }
        for name in [
            "mount",
            "unshare",
            "bpf",
            "keyctl",
            "add_key",
            "userfaultfd",
            "io_uring_setup",
            "swapon",
            "pivot_root",
            "kexec_load",
            "clock_settime",
            "mbind",
            "move_pages",
            "syslog",
            "open_by_handle_at",
            "a_call_of_tomorrow",
        ] {
            assert_eq!(action(&plain, name), "errno", "{name}");
        }
        let with = |capability| runtime_default(&[capability], (6, 1), "x86_64");
        for (capability, names) in CAPABILITIES {
            for name in names.split_ascii_whitespace() {
                assert_eq!(action(&with(capability), name), "allow", "{capability} {name}");
            }
        }
        assert_eq!(action(&with("CAP_SYS_ADMIN"), "swapon"), "errno", "no capability stands for it");
        assert_eq!(action(&with("CAP_SYS_ADMIN"), "pivot_root"), "errno");
        assert_eq!(action(&with("CAP_BPF"), "chroot"), "errno");
    }

    #[test]
    fn calls_by_kernel_and_architecture() {
        let on = |kernel, architecture| runtime_default(&[], kernel, architecture);
        assert_eq!(action(&on((4, 7), "x86_64"), "ptrace"), "errno");
        assert_eq!(action(&on((4, 8), "x86_64"), "ptrace"), "allow");
        assert_eq!(action(&on((6, 1), "aarch64"), "modify_ldt"), "errno");
        assert_eq!(action(&on((6, 1), "aarch64"), "cacheflush"), "allow");
        assert_eq!(on((6, 1), "x86_64")["architectures"][2], "SCMP_ARCH_X32");
        assert_eq!(on((6, 1), "unheard-of")["architectures"], json!([]));
        let flags = |profile: Value| {
            let rules = profile["syscalls"].as_array().unwrap().clone();
            rules.into_iter().find(|r| r["names"] == json!(["clone"])).unwrap()["args"][0]["index"].clone()
        };
        assert_eq!((flags(on((6, 1), "x86_64")), flags(on((6, 1), "s390x"))), (json!(0), json!(1)));
    }

    #[test]
    fn no_call_is_listed_twice() {
        let mut names: Vec<&str> = ALWAYS.split_ascii_whitespace().collect();
        assert!(names.iter().all(|n| n.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')));
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
