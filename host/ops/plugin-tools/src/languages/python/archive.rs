//! Writes ZIP archives whose bytes depend only on the entries and their order. Chunks are compressed, so this is not.

use super::PythonError;
use flate2::Crc;

const LOCAL_HEADER: &[u8] = b"PK\x03\x04";
const CENTRAL_HEADER: &[u8] = b"PK\x01\x02";
const END: &[u8] = b"PK\x05\x06";
const END_SIZE: usize = 22;
const CENTRAL_HEADER_SIZE: usize = 46;
const NAME_SIZE_OFFSET: usize = 28;

const VERSION: u16 = 20;
const UTF8_NAMES: u16 = 1 << 11;
const STORED: u16 = 0;
const MIDNIGHT: u16 = 0;
const JANUARY_1_1980: u16 = (1 << 5) | 1;

#[derive(Debug, Default)]
pub(super) struct Archive {
    entries: Vec<u8>,
    directory: Vec<u8>,
    count: u16,
}

impl Archive {
    /// The inverse of [`Self::encode`]. Returns `None` if the bytes are truncated.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, end) = bytes.split_last_chunk::<END_SIZE>()?;
        let [_, _, _, _, _, _, _, _, _, _, c0, c1, _, _, _, _, o0, o1, o2, o3, _, _] = *end;
        let offset = usize::try_from(u32::from_le_bytes([o0, o1, o2, o3])).ok()?;

        let (entries, directory) = body.split_at_checked(offset).filter(|_| end.starts_with(END))?;
        let count = u16::from_le_bytes([c0, c1]);
        Some(Self { entries: entries.to_vec(), directory: directory.to_vec(), count })
    }

    /// Returns the names of the entries, or `None` if the directory is truncated.
    pub(super) fn names(&self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        let mut rest = self.directory.as_slice();
        while !rest.is_empty() {
            let (header, after) = rest.split_first_chunk::<CENTRAL_HEADER_SIZE>()?;
            let size = u16::from_le_bytes([header[NAME_SIZE_OFFSET], header[NAME_SIZE_OFFSET + 1]]);
            let (name, next) = after.split_at_checked(size.into())?;
            names.push(String::from_utf8_lossy(name).into_owned());
            rest = next;
        }
        Some(names)
    }

    pub(super) fn add(&mut self, name: &str, data: &[u8]) -> Result<(), PythonError> {
        self.count = self.count.checked_add(1).ok_or(PythonError::TooLarge)?;
        let offset = size(&self.entries)?;
        let name_size = u16::try_from(name.len()).map_err(|_| PythonError::TooLarge)?;
        let mut crc = Crc::new();
        crc.update(data);

        // Both headers have these fields. The last is the size of the extra field.
        let mut fields =
            [VERSION, UTF8_NAMES, STORED, MIDNIGHT, JANUARY_1_1980].map(u16::to_le_bytes).concat();
        fields.extend([crc.sum().to_le_bytes(), size(data)?, size(data)?].concat());
        fields.extend([name_size, 0].map(u16::to_le_bytes).concat());
        self.entries.extend([LOCAL_HEADER, &fields, name.as_bytes(), data].concat());

        // The zeros are the size of the comment, the disk, and the attributes.
        let version = VERSION.to_le_bytes();
        self.directory
            .extend([CENTRAL_HEADER, &version, &fields, &[0; 10], &offset, name.as_bytes()].concat());
        Ok(())
    }

    /// An archive without entries has no bytes.
    pub(super) fn encode(&self) -> Result<Vec<u8>, PythonError> {
        if self.count == 0 {
            return Ok(Vec::new());
        }

        let count = self.count.to_le_bytes();
        let end =
            [END, &[0; 4], &count, &count, &size(&self.directory)?, &size(&self.entries)?, &[0; 2]].concat();
        Ok([self.entries.as_slice(), &self.directory, &end].concat())
    }
}

fn size(bytes: &[u8]) -> Result<[u8; 4], PythonError> {
    u32::try_from(bytes.len()).map(u32::to_le_bytes).map_err(|_| PythonError::TooLarge)
}
