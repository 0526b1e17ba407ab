//! Shrinks a failing input.

use std::time::Duration;

use crate::measure::cpu_time;

/// Limits of one shrinking run.
const TRIES_MAX: usize = 3000;
const TIME_MAX: Duration = Duration::from_secs(60);

/// Returns the smallest input found that still `fails`.
pub(crate) fn shrink(input: &[u8], fails: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let begun = cpu_time();
    let fails = |input: &[u8]| cpu_time().saturating_sub(begun) < TIME_MAX && fails(input);
    let mut smallest = input.to_vec();
    let mut tries = 0;
    let mut piece = smallest.len().div_ceil(2);
    while piece > 0 && tries < TRIES_MAX {
        let mut at = 0;
        while at < smallest.len() && tries < TRIES_MAX {
            let end = (at + piece).min(smallest.len());
            let without = [&smallest[..at], &smallest[end..]].concat();
            tries += 1;
            if fails(&without) {
                smallest = without;
            } else {
                at = end;
            }
        }
        piece /= 2;
    }
    // Zero the bytes that do not matter, so that the others stand out.
    for at in 0..smallest.len() {
        if tries >= TRIES_MAX || matches!(smallest[at], 0 | b'0') {
            continue;
        }
        let mut plain = smallest.clone();
        plain[at] = if smallest[at].is_ascii_graphic() { b'0' } else { 0 };
        tries += 1;
        if fails(&plain) {
            smallest = plain;
        }
    }
    smallest
}
