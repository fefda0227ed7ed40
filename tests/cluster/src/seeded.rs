//! Choices that are the same in every run.

pub struct Seeded(pub u64);

impl Seeded {
    /// From `PROPTEST_RNG_SEED`, as the property tests.
    pub fn from_env() -> Self {
        Self(std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1))
    }

    pub fn below(&mut self, end: usize) -> usize {
        // Knuth's linear congruential generator of MMIX.
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}
