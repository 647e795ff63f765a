//! Resolves a container's user and groups from the image's `/etc/passwd` and `/etc/group`.
//!
//! The files are opened with the image as the root, so no link can lead to the node's files. A number is always an ID
//! and is never looked up as a name: the image must not be able to turn `runAsUser: 1000` into root.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use crate::cri::{ContainerConfig, ContainerUser, SupplementalGroupsPolicy};
use crate::error::RuntimeError;

/// Larger account files are truncated. Real ones have a few kilobytes.
const LIMIT: u64 = 4 * 1024 * 1024;

/// The account files of an image. A missing file is empty.
#[derive(Debug, Default)]
pub struct Accounts {
    /// `/etc/passwd`.
    pub passwd: String,
    /// `/etc/group`.
    pub group: String,
}

impl Accounts {
    /// Reads them from a mounted root filesystem.
    pub fn read(rootfs: &Path) -> Self {
        Self {
            passwd: read_in_root(rootfs, "etc/passwd").unwrap_or_default(),
            group: read_in_root(rootfs, "etc/group").unwrap_or_default(),
        }
    }
}

fn open_in_root(rootfs: &Path, path: &str, flags: OFlag) -> io::Result<File> {
    let open = |flags| {
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        io::Result::Ok(File::from(openat2(&File::open(rootfs)?, path, how)?))
    };
    // Opening a device of the image would act on the node's hardware.
    if !open(OFlag::O_PATH)?.metadata()?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    open(flags | OFlag::O_NONBLOCK | OFlag::O_NOCTTY)
}

/// Whether a line of `/etc/group` has one of `gids` as its name, and another ID. runc before 1.3 looks supplementary
/// groups up by name first, and would give the process that other ID.
fn is_impostor(line: &str, gids: &HashSet<String>) -> bool {
    let mut fields = line.trim().split(':');
    fields.next().is_some_and(|name| gids.contains(name) && fields.nth(1) != Some(name))
}

fn names_of(user: &ContainerUser) -> HashSet<String> {
    user.supplemental_groups.iter().map(i64::to_string).collect()
}

/// Removes the groups that would replace one of the user's from `/etc/group` in a container's writable layer.
///
/// # Errors
/// `Io`; `InvalidArgument` if the file is too large to be checked.
pub fn remove_impostor_groups(rootfs: &Path, user: &ContainerUser) -> Result<(), RuntimeError> {
    let (text, gids) = (group_file(rootfs)?, names_of(user));
    if !text.lines().any(|line| is_impostor(line, &gids)) {
        return Ok(());
    }
    let kept: String = text.split_inclusive('\n').filter(|line| !is_impostor(line, &gids)).collect();
    open_in_root(rootfs, "etc/group", OFlag::O_WRONLY | OFlag::O_TRUNC)
        .and_then(|mut file| file.write_all(kept.as_bytes()))
        .map_err(|e| RuntimeError::io("remove groups with numeric names from the container's /etc/group", e))
}

/// Checks the `/etc/group` of a running container, which may have changed or be a volume.
///
/// # Errors
/// `InvalidArgument` if a group in it would replace one of the user's.
pub fn check_groups(root: &Path, user: &ContainerUser) -> Result<(), RuntimeError> {
    let gids = names_of(user);
    match group_file(root)?.lines().find(|line| is_impostor(line, &gids)) {
        Some(line) => Err(RuntimeError::InvalidArgument(format!(
            "the container's /etc/group has a group named {:?} with another ID; rename or remove that group",
            line.trim().split(':').next().unwrap_or_default()
        ))),
        None => Ok(()),
    }
}

fn group_file(root: &Path) -> Result<String, RuntimeError> {
    let text = read_in_root(root, "etc/group").unwrap_or_default();
    if text.len() as u64 >= LIMIT {
        return Err(RuntimeError::InvalidArgument(format!(
            "the container's /etc/group must be smaller than {LIMIT} bytes"
        )));
    }
    Ok(text)
}

fn read_in_root(rootfs: &Path, path: &str) -> Option<String> {
    let file = open_in_root(rootfs, path, OFlag::O_RDONLY).ok()?;
    let mut bytes = Vec::new();
    file.take(LIMIT).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

struct Passwd<'a> {
    name: &'a str,
    uid: i64,
    gid: i64,
}

fn passwd(text: &str) -> impl Iterator<Item = Passwd<'_>> {
    text.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let uid = fields.nth(1)?.parse().ok()?;
        let gid = fields.next()?.parse().ok()?;
        Some(Passwd { name, uid, gid })
    })
}

/// Name, gid and members of each group.
fn groups(text: &str) -> impl Iterator<Item = (&str, i64, &str)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let gid = fields.nth(1)?.parse().ok()?;
        Some((name, gid, fields.next().unwrap_or_default()))
    })
}

/// The ID that `text` stands for, if it is a number. One that is out of range stays out of range.
fn number(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    (!digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit())).then(|| text.parse().unwrap_or(-1))
}

/// Whether this is a valid user or group ID. Runtimes truncate larger numbers, so 2^32 would become root.
pub fn is_valid_id(id: i64) -> bool {
    (0..i64::from(u32::MAX)).contains(&id)
}

/// Resolves the user of a container. `image_user` is the image's `User`: `user[:group]`, as names or numbers.
///
/// # Errors
/// `InvalidArgument` if a name is not found or the request is invalid.
pub fn resolve(
    config: &ContainerConfig,
    image_user: &str,
    accounts: &Accounts,
) -> Result<ContainerUser, RuntimeError> {
    let context = &config.security_context;
    let (user, group) = match (context.run_as_user, context.run_as_username.as_str()) {
        (Some(uid), _) => (uid.to_string(), None),
        (None, "") => match image_user.split_once(':') {
            Some((user, group)) => (user.to_owned(), Some(group).filter(|g| !g.is_empty())),
            None => (image_user.to_owned(), None),
        },
        (None, name) => (name.to_owned(), None),
    };
    let user = if user.is_empty() { "0".to_owned() } else { user };
    let (uid, entry) = match number(&user) {
        Some(uid) => (uid, passwd(&accounts.passwd).find(|p| p.uid == uid)),
        None => {
            let entry = passwd(&accounts.passwd).find(|p| p.name == user).ok_or_else(|| {
                RuntimeError::InvalidArgument(format!(
                    "unable to find user {user}: no matching entries in passwd file"
                ))
            })?;
            (entry.uid, Some(entry))
        }
    };
    let gid = match (context.run_as_group, group) {
        (Some(gid), _) => gid,
        (None, Some(group)) => number(group)
            .or_else(|| groups(&accounts.group).find(|(name, ..)| *name == group).map(|(_, gid, _)| gid))
            .ok_or_else(|| {
                RuntimeError::InvalidArgument(format!(
                    "unable to find group {group}: no matching entries in group file"
                ))
            })?,
        (None, None) => entry.as_ref().map_or(0, |e| e.gid),
    };
    let mut supplemental = vec![gid];
    if context.supplemental_groups_policy == SupplementalGroupsPolicy::Merge
        && let Some(entry) = &entry
    {
        let member =
            groups(&accounts.group).filter(|(_, _, members)| members.split(',').any(|m| m == entry.name));
        supplemental.extend(member.map(|(_, gid, _)| gid));
    }
    supplemental.extend(&context.supplemental_groups);
    let mut seen = HashSet::new();
    supplemental.retain(|g| seen.insert(*g));
    if !is_valid_id(uid) || !supplemental.iter().all(|g| is_valid_id(*g)) {
        return Err(RuntimeError::InvalidArgument(
            "user and group ids must be between 0 and 4294967294".to_owned(),
        ));
    }
    Ok(ContainerUser { uid, gid, supplemental_groups: supplemental })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cri::ContainerSecurityContext;

    fn accounts() -> Accounts {
        Accounts {
            passwd: "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/:/bin/sh\n12:x:0:0::/:\n-1:x:0:0::/:\n"
                .into(),
            group: "root:x:0:\nweb:x:34:\nextra:x:77:web,other\n13:x:0:\n".into(),
        }
    }

    fn check(context: ContainerSecurityContext, image: &str) -> Result<(i64, i64, Vec<i64>), String> {
        let config = ContainerConfig { security_context: context, ..Default::default() };
        let user = resolve(&config, image, &accounts()).map_err(|e| e.to_string())?;
        Ok((user.uid, user.gid, user.supplemental_groups))
    }

    #[test]
    fn resolves_the_user_of_the_image() {
        let none = ContainerSecurityContext::default;
        assert_eq!(check(none(), ""), Ok((0, 0, vec![0])));
        assert_eq!(check(none(), "web"), Ok((33, 34, vec![34, 77])));
        assert_eq!(check(none(), "33"), Ok((33, 34, vec![34, 77])));
        assert_eq!(check(none(), "web:extra"), Ok((33, 77, vec![77])));
        assert_eq!(check(none(), "9999:8"), Ok((9999, 8, vec![8])));
        assert_eq!(
            check(none(), "nobody").unwrap_err(),
            "unable to find user nobody: no matching entries in passwd file"
        );
    }

    #[test]
    fn resolves_the_user_of_the_pod() {
        let mut context = ContainerSecurityContext {
            run_as_user: Some(1000),
            run_as_group: Some(3000),
            supplemental_groups: vec![2000, 3000],
            ..Default::default()
        };
        assert_eq!(check(context.clone(), "web"), Ok((1000, 3000, vec![3000, 2000])));
        context.run_as_user = None;
        assert_eq!(check(context.clone(), ""), Ok((0, 3000, vec![3000, 2000])));
        context = ContainerSecurityContext { run_as_username: "web".into(), ..Default::default() };
        context.supplemental_groups_policy = SupplementalGroupsPolicy::Strict;
        assert_eq!(check(context, ""), Ok((33, 34, vec![34])));
        let context = ContainerSecurityContext { run_as_user: Some(-1), ..Default::default() };
        assert!(check(context, "").is_err());
    }

    #[test]
    fn links_stay_in_the_image() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::os::unix::fs::symlink("/etc/group-of-image", root.path().join("etc/group")).unwrap();
        std::os::unix::fs::symlink("../../../../../../etc/passwd", root.path().join("etc/passwd")).unwrap();
        let accounts = Accounts::read(root.path());
        assert_eq!(accounts.passwd, "", "it would resolve to itself, not to the node's file");
        std::fs::write(root.path().join("etc/group-of-image"), "x:x:5:\n").unwrap();
        assert_eq!(Accounts::read(root.path()).group, "x:x:5:\n");
    }

    #[test]
    fn a_number_is_never_a_name() {
        let none = ContainerSecurityContext::default;
        assert_eq!(check(none(), "12:13"), Ok((12, 13, vec![13])));
        let context = ContainerSecurityContext { run_as_user: Some(12), run_as_group: Some(13), ..none() };
        assert_eq!(check(context, "root"), Ok((12, 13, vec![13])));
        for out_of_range in ["-1", "4294967296", "99999999999999999999", "12:4294967296"] {
            assert!(check(none(), out_of_range).is_err(), "{out_of_range}");
        }
    }

    #[test]
    fn a_group_named_like_a_requested_id_is_removed() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(root.path().join("etc/group"), "root:x:0:\n 13:x:0:\n14:x:14:\n15:x:0:\n13").unwrap();
        let user = ContainerUser { uid: 12, gid: 13, supplemental_groups: vec![13, 14] };
        assert!(check_groups(root.path(), &user).is_err());
        remove_impostor_groups(root.path(), &user).unwrap();
        check_groups(root.path(), &user).unwrap();
        assert_eq!(Accounts::read(root.path()).group, "root:x:0:\n14:x:14:\n15:x:0:\n");
    }
}
