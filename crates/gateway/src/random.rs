//! Random numbers for load balancing and span ids. Owns one generator per thread (xorshift64*); must never generate a
//! secret.

use std::cell::Cell;

thread_local!(static SEED: Cell<u64> = Cell::new(seed()));

pub(crate) fn next() -> u64 {
    SEED.with(|seed| {
        let mut x = seed.get();
        x ^= x >> 12;
        x ^= x << 25;
        x ^= x >> 27;
        seed.set(x);
        x.wrapping_mul(0x2545_F491_4F6C_DD1D)
    })
}

/// A number below `bound`.
pub(crate) fn below(bound: usize) -> usize {
    (((next() >> 32) * bound as u64) >> 32) as usize
}

/// Two numbers below `bound`, which differ unless `bound` is 1.
pub(crate) fn two_below(bound: usize) -> [usize; 2] {
    let first = below(bound);
    [first, (first + 1 + below(bound - 1)) % bound]
}

fn seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::thread::current().id()) | 1
}

/// Makes the numbers of this thread repeatable.
#[cfg(test)]
pub(crate) fn set_seed(seed: u64) {
    SEED.set(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
}
