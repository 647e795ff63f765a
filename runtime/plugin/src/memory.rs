//! Releases memory after startup.

use std::fs;

/// Pages out the binary's code and constants. Pages that only startup needed stay out, and the others are faulted back
/// in on use. That takes a moment, so call this after startup and not under load.
#[expect(unsafe_code, reason = "calls a C library function")]
pub fn release_memory() {
    // Without procfs nothing is released, which is harmless.
    let Ok(maps) = fs::read_to_string("/proc/self/maps") else { return };
    for line in maps.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (Some(range), Some("r-xp" | "r--p")) = (fields.next(), fields.next()) else { continue };
        let is_file = fields.nth(3).is_some_and(|path| path.starts_with('/'));
        let bounds = range.split_once('-').and_then(|(from, to)| {
            Some((usize::from_str_radix(from, 16).ok()?, usize::from_str_radix(to, 16).ok()?))
        });
        let Some((from, to)) = bounds.filter(|_| is_file) else { continue };
        // SAFETY: paging out does not change contents, whatever is mapped there by now, and the kernel rejects an
        // unmapped range.
        let _ =
            unsafe { libc::madvise(from as *mut libc::c_void, to.saturating_sub(from), libc::MADV_PAGEOUT) };
    }
}
