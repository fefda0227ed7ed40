//! The command line of `cargo xtask rehearse`.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};

const USAGE: &str =
    "usage: cargo xtask rehearse [--only SCENE] [--quick] [--apps N] [--binary PATH] [--previous PATH] [--soak TIME [--seed N]]
  --only SCENE      after the setup, run only this scene; repeat it for several
  --quick           10 small apps, light traffic, short pauses between the scenes
  --apps N          number of small apps [200]
  --binary PATH     the program to rehearse [the release build]
  --previous PATH   the program to upgrade from [the previous release, built once into the user's cache]
  --soak TIME       for this duration, such as 1h or 20m, run the repeatable scenes in random order, two at a time, and watch for leaks
  --seed N          the order of the scenes of --soak [1]
needs root, `ip` and `tc` (iproute2), and npm; the scene `certificates` also pebble, openssl and curl";

/// The documents of one manifest.
const APPS_MAX: usize = 1_000;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub only: Vec<String>,
    pub is_quick: bool,
    pub apps: usize,
    pub binary: Option<PathBuf>,
    pub previous: Option<PathBuf>,
    pub soak: Option<Duration>,
    pub seed: Option<u64>,
}

impl Options {
    pub fn parse(arguments: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut apps = None;
        let mut rest = arguments.iter();
        while let Some(flag) = rest.next() {
            let mut value = || rest.next().context(USAGE);
            match flag.as_str() {
                "--only" => options.only.push(value()?.clone()),
                "--quick" => options.is_quick = true,
                "--apps" => apps = Some(value()?.parse().context("`--apps` takes a number")?),
                "--binary" => options.binary = Some(value()?.into()),
                "--previous" => options.previous = Some(value()?.into()),
                "--soak" => options.soak = Some(duration(value()?).context("`--soak` takes a time like 1h or 20m")?),
                "--seed" => options.seed = Some(value()?.parse().context("`--seed` takes a number")?),
                _ => bail!(USAGE),
            }
        }
        options.apps = apps.unwrap_or(options.size(200, 10));
        ensure!((1..=APPS_MAX).contains(&options.apps), "`--apps` is 1 to {APPS_MAX}");
        ensure!(options.soak.is_some() || options.seed.is_none(), "`--seed` needs `--soak`");
        ensure!(options.soak.is_none() || options.previous.is_none(), "`--soak` has no upgrade, so it takes no `--previous`");
        Ok(options)
    }

    /// `full`, or `quick` with `--quick`.
    pub fn size<T>(&self, full: T, quick: T) -> T {
        if self.is_quick { quick } else { full }
    }
}

fn duration(text: &str) -> Option<Duration> {
    let (number, seconds) = text.strip_suffix('h').map(|hours| (hours, 3_600)).or_else(|| Some((text.strip_suffix('m')?, 60)))?;
    Some(Duration::from_secs(u64::from(number.parse::<u16>().ok().filter(|number| *number > 0)?) * seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn apps_overrides_quick_in_any_order() {
        for (line, apps) in [("", 200), ("--quick", 10), ("--apps 3 --quick", 3), ("--quick --apps 300", 300)] {
            assert_eq!(parse(line).unwrap().apps, apps, "{line}");
        }
        for line in ["--apps 0", "--apps many", "--only", "drain"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn soak_takes_hours_or_minutes() {
        for (line, seconds) in [("--soak 1h", 3_600), ("--soak 20m --seed 7", 1_200)] {
            assert_eq!(parse(line).unwrap().soak, Some(Duration::from_secs(seconds)), "{line}");
        }
        for line in ["--soak 60", "--soak 0m", "--seed 7", "--soak 1h --previous old"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
