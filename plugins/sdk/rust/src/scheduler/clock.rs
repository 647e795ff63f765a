//! WASI's wall clock. The host notices when a rule reads it.

use jiff::Timestamp;

#[cfg(target_family = "wasm")]
#[expect(unsafe_code, reason = "the standard library of this target has no clock")]
pub(super) fn now() -> Timestamp {
    #[link(wasm_import_module = "wasi_snapshot_preview1")]
    unsafe extern "C" {
        fn clock_time_get(clock: u32, precision: u64, nanoseconds: *mut u64) -> i32;
    }
    const REALTIME: u32 = 0;

    let mut nanoseconds = 0;
    // SAFETY: The host writes one `u64`.
    let code = unsafe { clock_time_get(REALTIME, 0, &raw mut nanoseconds) };
    match Timestamp::from_nanosecond(nanoseconds.into()) {
        Ok(now) if code == 0 => now,
        _ => {
            crate::misuse::fail(format_args!("cannot read the clock: WASI error {code}"));
            Timestamp::UNIX_EPOCH
        }
    }
}

/// For an author's native unit tests.
#[cfg(not(target_family = "wasm"))]
pub(super) fn now() -> Timestamp {
    Timestamp::now()
}
