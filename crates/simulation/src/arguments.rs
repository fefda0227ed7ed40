//! Command line arguments of `cargo xtask simulate`.

pub const USAGE: &str = "usage: cargo xtask simulate [--rounds N] [--seed S] [--jobs J]
       cargo xtask simulate scheduling [--rounds N] [--seed S] [--jobs J]
  --rounds  how many; each has a fault while clients write and watchers follow [1000]
  --seed    of the first world; each world of ten rounds has the next one [by the clock]
  --jobs    worlds at a time [one for each processor]
  scheduling: a round is a whole world with nodes, apps and events; a single one prints its trace";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arguments {
    /// Simulates scheduling instead of a Raft group.
    pub scheduling: bool,
    /// In all worlds together.
    pub rounds: u64,
    /// Of the first world; by default, the current time.
    pub seed: Option<u64>,
    /// Worlds in parallel.
    pub jobs: usize,
}

impl Arguments {
    /// `None` for invalid arguments.
    pub fn parse(words: &[String]) -> Option<Self> {
        let jobs = std::thread::available_parallelism().map_or(1, usize::from);
        let mut words = words.iter().peekable();
        let scheduling = words.next_if(|word| *word == "scheduling").is_some();
        let mut arguments = Self { scheduling, rounds: 1_000, seed: None, jobs };
        while let Some(word) = words.next() {
            let value = words.next()?;
            match word.as_str() {
                "--rounds" => arguments.rounds = value.parse().ok().filter(|rounds| *rounds > 0)?,
                "--seed" => arguments.seed = Some(value.parse().ok()?),
                "--jobs" => arguments.jobs = value.parse().ok().filter(|jobs| *jobs > 0)?,
                _ => return None,
            }
        }
        Some(arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_arguments() {
        let parse = |text: &str| Arguments::parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(parse("--seed 17 --rounds 25 --jobs 3"), Some(Arguments { scheduling: false, rounds: 25, seed: Some(17), jobs: 3 }));
        assert!(parse("scheduling --rounds 2").is_some_and(|arguments| arguments.scheduling && arguments.rounds == 2));
        assert!(parse("").is_some_and(|arguments| arguments.rounds == 1_000 && arguments.seed.is_none() && arguments.jobs > 0));
        for wrong in ["--rounds", "--rounds 0", "--rounds ten", "--jobs 0", "--seed -1", "17", "--help"] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
