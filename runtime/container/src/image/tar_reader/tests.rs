use super::*;
use std::os::unix::fs::FileExt;

fn read_all(archive: &[u8]) -> io::Result<Vec<(Entry, Vec<u8>)>> {
    let (mut reader, mut all) = (TarReader::new(archive), Vec::new());
    while let Some(entry) = reader.next_entry()? {
        let mut contents = Vec::new();
        reader.by_ref().take(1 << 24).read_to_end(&mut contents)?;
        all.push((entry, contents));
    }
    Ok(all)
}

/// Its owner and time fields are blank.
fn header(kind: EntryType, path: &str, size: u64) -> Header {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.as_old_mut().mtime.fill(0);
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    header
}

fn with_records() -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let records: [(&str, &[u8]); 6] = [
        ("SCHILY.xattr.user.a", b"\n\n\0\n12 path=bad\n"),
        ("SCHILY.xattr.user.b", b""),
        ("mtime", b"1700000000.25"),
        ("path", b"long\nname"),
        ("size", b"3"),
        ("uid", b"3000000000"),
    ];
    builder.append_pax_extensions(records).unwrap();
    builder.append(&header(EntryType::Regular, "short", 0), &b"abc"[..]).unwrap();
    builder.append(&header(EntryType::Regular, "next", 1), &b"x"[..]).unwrap();
    builder.into_inner().unwrap()
}

#[test]
fn records_after_a_newline_still_apply() {
    let all = read_all(&with_records()).unwrap();
    let (entry, contents) = &all[0];
    assert_eq!((&entry.path[..], &contents[..]), (&b"long\nname"[..], &b"abc"[..]));
    assert_eq!((entry.uid, entry.mtime), (3_000_000_000, TimeSpec::new(1_700_000_000, 250_000_000)));
    assert_eq!(
        entry.xattrs,
        [(b"user.a".into(), b"\n\n\0\n12 path=bad\n".into()), (b"user.b".into(), vec![])]
    );
    assert_eq!((&all[1].0.path[..], all[1].0.uid, all[1].0.xattrs.len()), (&b"next"[..], 0, 0));
}

#[test]
fn malformed_records_are_errors() {
    for records in ["9 a=b\n", "0 a=b\n", "5 a=b\n", "6 a b\n", "a=b\n", "6 a=b\nx"] {
        assert!(parse_records(records.as_bytes()).is_err(), "{records}");
    }
}

#[test]
fn unusual_writers_are_accepted() {
    let mut archive = Vec::new();
    archive.extend(header(EntryType::Directory, "with-size", 4096).as_bytes());
    archive.extend(header(EntryType::Regular, "by-slash/", 0).as_bytes());
    archive.extend(header(EntryType::Link, "link-with-size", 7).as_bytes());
    archive.extend(header(EntryType::Regular, "unpadded", 2).as_bytes());
    archive.extend(b"ab");
    let kinds: Vec<_> = read_all(&archive).unwrap().iter().map(|(entry, _)| entry.kind).collect();
    assert_eq!(kinds, [EntryType::Directory, EntryType::Directory, EntryType::Link, EntryType::Regular]);
    archive.pop();
    assert!(read_all(&archive).is_err());
}

#[test]
fn sparse_files_of_gnu_tar_are_expanded() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("sparse");
    let file = std::fs::File::create(&path).unwrap();
    (1..8).for_each(|n| file.write_all_at(b"data", n << 16).unwrap());
    file.set_len(1 << 20).unwrap();
    for format in ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"] {
        let mut tar = std::process::Command::new("tar");
        tar.current_dir(directory.path()).args(["--sparse", "--format=pax", format, "-cf", "-", "sparse"]);
        let archive = tar.output().unwrap().stdout;
        let all = read_all(&archive).unwrap();
        assert!(archive.len() < 1 << 19 && all[0].0.path == b"sparse", "{format}");
        assert!(all[0].1 == std::fs::read(&path).unwrap(), "{format}");
    }
}

#[test]
fn damage_never_panics() {
    let archive = with_records();
    for at in 0..archive.len() - 2 * BLOCK {
        let _ = read_all(&archive[..at]);
        let mut changed = archive.clone();
        changed[at] = b'9';
        let _ = read_all(&changed);
    }
}
