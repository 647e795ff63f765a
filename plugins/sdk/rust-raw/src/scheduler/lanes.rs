//! Column arithmetic that compilers can vectorize, both on WebAssembly and natively.
//!
//! `f64::floor`, `f64::min` and `as` each cost a branch or a call per number. The functions here use only arithmetic
//! and selects, so several numbers are processed at once. A partial final chunk is processed like a full one.

/// Slots per step of [`scores`].
const STEP: usize = 16;

/// From this value on, adjacent floating-point numbers are integers.
const WHOLE: f64 = (1_u64 << 52) as f64;

/// Rounds down. The result is exact from 0 to 2^51, and unspecified for other values.
///
/// ```
/// # use orlop_sdk::scheduler::lanes::floor;
/// assert_eq!((floor(0.0), floor(2.999), floor(75.0)), (0, 2, 75));
/// ```
#[inline]
#[must_use]
pub fn floor(x: f64) -> u64 {
    // The sum is rounded to the nearest integer, which ends up in its low bits.
    let nearest = x + WHOLE;
    let above = nearest - WHOLE > x;
    (nearest.to_bits() & ((1 << 52) - 1)).wrapping_sub(u64::from(above))
}

/// Clamps `x` to at least 0. Avoids [`f64::max`], which is a function call on WebAssembly.
#[inline]
#[must_use]
pub fn not_negative(x: f64) -> f64 {
    if x > 0.0 { x } else { 0.0 }
}

/// Clamps `x` to at most 1.
#[inline]
#[must_use]
pub fn at_most_one(x: f64) -> f64 {
    if x > 1.0 { 1.0 } else { x }
}

/// Computes one score per slot from several columns of equal length. Only the low byte of the result of `score` is
/// used.
///
/// ```
/// # use orlop_sdk::scheduler::lanes::{floor, scores};
/// let (capacity, used) = (vec![4.0; 21], vec![1.0; 21]);
/// assert_eq!(scores([&capacity, &used], |[capacity, used]| floor(used * 100.0 / capacity)), [25; 21]);
/// ```
#[inline]
pub fn scores<const N: usize>(columns: [&[f64]; N], score: impl Fn([f64; N]) -> u64) -> Vec<u8> {
    let slots = columns.iter().map(|c| c.len()).min().unwrap_or(0);
    let step = |cells: [&[f64; STEP]; N]| -> [u8; STEP] {
        let mut wide = [0_u64; STEP];
        for (i, cell) in wide.iter_mut().enumerate() {
            *cell = score(cells.map(|column| column[i]));
        }
        wide.map(|score| score as u8)
    };
    let pieces = columns.map(|column| column.as_chunks::<STEP>().0);
    let whole = slots / STEP;
    let mut scores = Vec::with_capacity(slots.next_multiple_of(STEP));
    for at in 0..whole {
        scores.extend_from_slice(&step(pieces.map(|pieces| &pieces[at])));
    }
    if scores.len() < slots {
        let rest = columns.map(|column| {
            let mut cells = [0.0; STEP];
            cells.iter_mut().zip(&column[whole * STEP..]).for_each(|(cell, value)| *cell = *value);
            cells
        });
        scores.extend_from_slice(&step(rest.each_ref()));
        scores.truncate(slots);
    }
    scores
}

/// Returns a bit for each of up to 64 slots. The bit is set if `allocatable - requested` is less than `wanted`.
///
/// ```
/// # use orlop_sdk::scheduler::lanes::full;
/// assert_eq!(full(2, &[4, 4, 4], &[1, 3, 2]), 0b010);
/// ```
#[must_use]
pub fn full(wanted: i64, allocatable: &[i64], requested: &[i64]) -> u64 {
    const BITS: [u64; STEP] = {
        let mut bits = [0; STEP];
        let mut i = 0;
        while i < STEP {
            bits[i] = 1 << i;
            i += 1;
        }
        bits
    };
    // Wraps like the vector instruction does. Real quantities are far too small to overflow.
    let lacks = |allocatable: i64, requested: i64| allocatable.wrapping_sub(requested) < wanted;
    let (pieces, rest) = allocatable.as_chunks::<STEP>();
    let (taken, taken_rest) = requested.as_chunks::<STEP>();
    let mut full = 0;
    for (at, (allocatable, requested)) in pieces.iter().zip(taken).enumerate() {
        let mut bits = [0; STEP];
        for i in 0..STEP {
            bits[i] = if lacks(allocatable[i], requested[i]) { BITS[i] } else { 0 };
        }
        for half in [8, 4, 2, 1] {
            for i in 0..half {
                bits[i] |= bits[i + half];
            }
        }
        full |= bits[0] << (at * STEP);
    }
    for (i, (allocatable, requested)) in rest.iter().zip(taken_rest).enumerate() {
        full |= u64::from(lacks(*allocatable, *requested)) << (pieces.len() * STEP + i);
    }
    full
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_is_exact_at_and_near_integers() {
        for whole in 0..=200_u32 {
            let x = f64::from(whole);
            assert_eq!(floor(x), u64::from(whole));
            assert_eq!(floor(x.next_up()), u64::from(whole));
            assert_eq!(floor(x + 0.5), u64::from(whole));
            assert_eq!(floor((x + 1.0).next_down()), u64::from(whole));
        }
        assert_eq!(floor(((1_u64 << 51) - 1) as f64), (1 << 51) - 1);
    }

    #[test]
    fn scores_cover_columns_of_every_length() {
        for slots in 0..70_u32 {
            let column: Vec<f64> = (0..slots).map(f64::from).collect();
            let expected: Vec<u8> = (0..slots).map(|slot| u8::try_from(slot).unwrap()).collect();
            assert_eq!(scores([&column], |[x]| floor(x)), expected);
        }
    }

    #[test]
    fn full_marks_slots_without_enough_capacity() {
        for slots in 0..=64_usize {
            let allocatable: Vec<i64> = (0..slots).map(|slot| i64::try_from(slot % 7).unwrap()).collect();
            let requested: Vec<i64> = (0..slots).map(|slot| i64::try_from(slot % 3).unwrap()).collect();
            let full = full(2, &allocatable, &requested);
            for slot in 0..64 {
                let lacks = slot < slots && allocatable[slot] - requested[slot] < 2;
                assert_eq!(full >> slot & 1 == 1, lacks, "slot {slot} of {slots}");
            }
        }
    }
}
