//! The command line of `cargo xtask rehearse`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

const USAGE: &str = "usage: cargo xtask rehearse [--only SCENE] [--quick] [--apps N] [--binary PATH] [--previous PATH]
  --only SCENE      after the setup play only this scene; repeat it for several
  --quick           10 small apps, light traffic, short pauses between the scenes
  --apps N          number of small apps [200]
  --binary PATH     the program to rehearse [the release build]
  --previous PATH   the program to upgrade from [the previous release, built once into the user's cache]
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
                _ => bail!(USAGE),
            }
        }
        options.apps = apps.unwrap_or(options.size(200, 10));
        ensure!((1..=APPS_MAX).contains(&options.apps), "`--apps` is 1 to {APPS_MAX}");
        Ok(options)
    }

    /// `full`, or `quick` with `--quick`.
    pub fn size<T>(&self, full: T, quick: T) -> T {
        if self.is_quick { quick } else { full }
    }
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
}
