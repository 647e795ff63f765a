//! Secure random numbers.

use crate::scheduler::evaluation;
use crate::{Result, misuse};

const BASE32: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// Returns cryptographically secure bytes. They are equal in all rounds of a decision, and fixed in golden tests.
///
/// A scheduling rule that calls this fails.
#[track_caller]
pub fn random_bytes(length: usize) -> Result<Vec<u8>> {
    if evaluation::is_running() {
        return Err(misuse::fail(
            "a scheduling rule cannot use random numbers, because the host reuses its results: \
             hash the pod's and the node's name instead",
        ));
    }

    let mut bytes = vec![0; length];
    fill(&mut bytes)?;
    Ok(bytes)
}

/// Like [`random_bytes`], but returns lower-case letters and digits. Each has 5 bits of entropy.
#[track_caller]
pub fn random_text(length: usize) -> Result<String> {
    let letter = |byte| char::from(BASE32[usize::from(byte) % BASE32.len()]);
    Ok(random_bytes(length)?.into_iter().map(letter).collect())
}

#[cfg(target_family = "wasm")]
#[expect(unsafe_code, reason = "the standard library of this target has no random numbers")]
fn fill(bytes: &mut [u8]) -> Result {
    #[link(wasm_import_module = "wasi_snapshot_preview1")]
    unsafe extern "C" {
        fn random_get(buffer: *mut u8, length: usize) -> i32;
    }

    // SAFETY: The host writes exactly `length` bytes to the buffer.
    match unsafe { random_get(bytes.as_mut_ptr(), bytes.len()) } {
        0 => Ok(()),
        code => crate::bail!("cannot read random bytes: WASI error {code}"),
    }
}

/// For an author's native unit tests.
#[cfg(not(target_family = "wasm"))]
fn fill(bytes: &mut [u8]) -> Result {
    use std::io::Read;
    Ok(std::fs::File::open("/dev/urandom")?.read_exact(bytes)?)
}
