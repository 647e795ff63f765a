//! Writes a POSIX tar archive, with GNU tar's records for extended attributes and for holes (sparse format 1.0).

use super::walk::{Entry, ITEM_BYTES, MAX_LIST_BYTES, SECOND};
use nix::libc;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use tar::{EntryType, Header};

const BLOCK: u64 = 512;

pub(super) struct Writer<'a> {
    output: &'a mut dyn Write,
    /// The first path of each file that has hard links, by device, inode and change time.
    links: HashMap<(u64, u64, i64), Vec<u8>>,
    link_bytes: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(output: &'a mut dyn Write) -> Self {
        Self { output, links: HashMap::new(), link_bytes: 0 }
    }

    /// Writes an entry. `contents` is a file, and the offset in it at which those of the entry start.
    pub(super) fn append(&mut self, entry: &Entry, contents: Option<(&File, u64)>) -> io::Result<()> {
        let mut header = header(entry)?;
        let mut records = Records::of(entry);
        if let Some(first) = self.earlier_link(entry)? {
            header.set_entry_type(EntryType::Link);
            records.add("linkpath", first);
            return self.write_headers(header, &records);
        }
        let Some((mut file, start)) = contents else { return self.write_headers(header, &records) };

        let mut map = String::new();
        if entry.data_bytes() < entry.size {
            records.add("GNU.sparse.major", "1");
            records.add("GNU.sparse.minor", "0");
            records.add("GNU.sparse.name", &entry.path);
            records.add("GNU.sparse.realsize", entry.size.to_string());
            map = format!("{}\n", entry.extents.len() + 1);
            map.extend(entry.extents.iter().map(|extent| format!("{}\n{}\n", extent.offset, extent.length)));
            map += &format!("{}\n0\n", entry.size);
        }
        header.set_size((map.len() as u64).next_multiple_of(BLOCK) + entry.data_bytes());
        self.write_headers(header, &records)?;
        self.write_padded(map.as_bytes())?;

        for extent in &entry.extents {
            file.seek(SeekFrom::Start(start + extent.offset))?;
            // The size is already written. The caller reports a file that has shrunk since.
            io::copy(&mut file.chain(io::repeat(0)).take(extent.length), &mut self.output)?;
        }
        self.pad(entry.data_bytes())
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.output.write_all(&[0; 2 * BLOCK as usize])
    }

    /// Returns the path under which the archive already has this file.
    fn earlier_link(&mut self, entry: &Entry) -> io::Result<Option<Vec<u8>>> {
        if !entry.has_hard_links {
            return Ok(None);
        }
        let key = (entry.dev, entry.ino, entry.ctime);
        if let Some(first) = self.links.get(&key) {
            return Ok(Some(first.clone()));
        }

        self.link_bytes += entry.path.len() + ITEM_BYTES;
        if self.link_bytes > MAX_LIST_BYTES {
            return Err(io::Error::other("the volume has too many files with hard links"));
        }
        self.links.insert(key, entry.path.clone());
        Ok(None)
    }

    fn write_headers(&mut self, mut header: Header, records: &Records) -> io::Result<()> {
        let mut extended = header.clone();
        extended.set_entry_type(EntryType::XHeader);
        extended.set_size(records.0.len() as u64);
        extended.set_cksum();
        header.set_cksum();

        self.output.write_all(extended.as_bytes())?;
        self.write_padded(&records.0)?;
        self.output.write_all(header.as_bytes())
    }

    fn write_padded(&mut self, data: &[u8]) -> io::Result<()> {
        self.output.write_all(data)?;
        self.pad(data.len() as u64)
    }

    fn pad(&mut self, written: u64) -> io::Result<()> {
        io::copy(&mut io::repeat(0).take(written.next_multiple_of(BLOCK) - written), &mut self.output)
            .map(drop)
    }
}

fn header(entry: &Entry) -> io::Result<Header> {
    let mut header = Header::new_ustar();
    header.set_entry_type(match entry.mode & libc::S_IFMT {
        libc::S_IFDIR => EntryType::Directory,
        libc::S_IFLNK => EntryType::Symlink,
        libc::S_IFIFO => EntryType::Fifo,
        libc::S_IFCHR => EntryType::Char,
        libc::S_IFBLK => EntryType::Block,
        _ => EntryType::Regular,
    });
    // The real path is in the records.
    header.set_path("file")?;
    header.set_size(0);
    header.set_mode(entry.mode & 0o7777);
    header.set_uid(entry.uid.into());
    header.set_gid(entry.gid.into());
    header.set_device_major(libc::major(entry.rdev))?;
    header.set_device_minor(libc::minor(entry.rdev))?;
    Ok(header)
}

/// The contents of an extended header.
struct Records(Vec<u8>);

impl Records {
    fn of(entry: &Entry) -> Self {
        let mut records = Self(Vec::new());
        records.add("path", &entry.path);
        let sign = if entry.mtime < 0 { "-" } else { "" };
        records.add(
            "mtime",
            format!("{sign}{}.{:09}", (entry.mtime / SECOND).abs(), (entry.mtime % SECOND).abs()),
        );
        if !entry.symlink_target.is_empty() {
            records.add("linkpath", &entry.symlink_target);
        }

        for attribute in &entry.attributes {
            let mut key = b"SCHILY.xattr.".to_vec();
            for byte in &attribute.name {
                match byte {
                    b'%' | b'=' => key.extend(format!("%{byte:X}").bytes()),
                    _ => key.push(*byte),
                }
            }
            records.add(key, &attribute.value);
        }
        records
    }

    fn add(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let rest = [b" ", key.as_ref(), b"=", value.as_ref(), b"\n"].concat();
        // The length includes its own digits.
        let digits = |number: usize| number.to_string().len();
        let length = rest.len() + digits(rest.len() + digits(rest.len()));
        self.0.extend(length.to_string().bytes().chain(rest));
    }
}
