//! Derives all randomness from the seed, including that of hash maps and tokio, which ask the operating system.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::cell::RefCell;
use std::ops::Range;

thread_local! {
    static CHANCE: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// Runs `work` on a new thread, which has not used any randomness yet.
pub(super) fn seeded<T: Send + 'static>(seed: u64, work: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = std::thread::Builder::new().stack_size(16 << 20).spawn(move || {
        CHANCE.set(Some(SmallRng::seed_from_u64(seed)));
        work()
    });
    thread.unwrap().join().unwrap()
}

pub(super) fn within(range: Range<u64>) -> u64 {
    CHANCE.with_borrow_mut(|chance| chance.as_mut().unwrap().random_range(range))
}

pub(super) fn below(count: usize) -> usize {
    within(0..count as u64) as usize
}

pub(super) fn one_in(count: usize) -> bool {
    below(count) == 0
}

/// Replaces the C library's function, which the standard library allows for this purpose.
#[expect(
    unsafe_code,
    reason = "the caller gives a buffer of that length, as to the function that this replaces"
)]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    CHANCE.with_borrow_mut(|chance| match chance {
        Some(chance) if length > 0 => {
            unsafe { buffer.write_bytes(0, length) };
            chance.fill(unsafe { std::slice::from_raw_parts_mut(buffer, length) });
            length as isize
        }
        _ => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize },
    })
}
