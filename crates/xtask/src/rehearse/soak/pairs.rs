//! The order of a soak. Pure: a seed always gives the same pairs.

use anyhow::Result;

use crate::rehearse::{
    scenes::{Claim, Play, Scene},
    stage::Stage,
};

#[derive(Clone, Copy)]
pub struct Repeatable {
    pub name: &'static str,
    pub script: fn(&Stage) -> Result<()>,
    pub claims: &'static [Claim],
}

impl Repeatable {
    pub fn of(scene: &Scene) -> Option<Self> {
        let Play::Repeatable(script, claims) = scene.play else { return None };
        Some(Self { name: scene.name, script, claims })
    }

    fn fits(&self, other: &Self) -> bool {
        self.name != other.name && self.claims.iter().all(|claim| !other.claims.contains(claim))
    }
}

/// Draws as from a deck of cards, so that every scene has been played before the deck is filled again.
pub struct Pairs {
    all: Vec<Repeatable>,
    deck: Vec<Repeatable>,
    random: u64,
}

impl Pairs {
    pub fn new(all: Vec<Repeatable>, seed: u64) -> Self {
        Self { all, deck: Vec::new(), random: seed }
    }

    /// Draws the scene no more.
    pub fn retire(&mut self, name: &str) {
        self.all.retain(|scene| scene.name != name);
        self.deck.retain(|scene| scene.name != name);
    }

    /// Two scenes, or one that no other fits. None when all are retired.
    pub fn draw(&mut self) -> Option<Vec<Repeatable>> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.all);
        }
        let first = self.choose(self.deck.clone())?;
        let fitting = |scenes: &[Repeatable]| scenes.iter().copied().filter(|scene| scene.fits(&first)).collect();
        let second = self.choose(fitting(&self.deck)).or_else(|| self.choose(fitting(&self.all)));
        let pair: Vec<_> = [first].into_iter().chain(second).collect();
        self.deck.retain(|scene| pair.iter().all(|drawn| drawn.name != scene.name));
        Some(pair)
    }

    fn choose(&mut self, scenes: Vec<Repeatable>) -> Option<Repeatable> {
        // Knuth's linear congruential generator of MMIX.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        Some(scenes[((self.random >> 33) as usize).checked_rem(scenes.len())?])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rehearse::scenes;

    #[test]
    fn a_seed_gives_every_scene_in_pairs_that_claim_different_things() {
        let all: Vec<_> = scenes::select(&[]).unwrap().into_iter().filter_map(Repeatable::of).collect();
        let order = |seed| {
            let mut pairs = Pairs::new(all.clone(), seed);
            let drawn: Vec<_> = all.iter().map(|_| pairs.draw().unwrap()).collect();
            assert!(drawn.iter().all(|pair| matches!(pair[..], [first, second] if first.fits(&second))));
            drawn.concat().iter().map(|scene| scene.name).collect::<Vec<_>>()
        };
        for seed in 0..20 {
            assert_eq!(BTreeSet::from_iter(order(seed)).len(), all.len());
            assert_eq!(order(seed), order(seed));
            assert_ne!(order(seed), order(seed + 1));
        }
        let mut pairs = Pairs::new(all.clone(), 1);
        all.iter().for_each(|scene| pairs.retire(scene.name));
        assert!(pairs.draw().is_none());
    }
}
