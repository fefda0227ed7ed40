//! The command line of `cargo xtask demo`.

use std::{ffi::OsString, path::PathBuf};

use anyhow::{Context, Result, bail};

pub const USAGE: &str = "usage: cargo xtask demo [--once] [--release] [--binary PROGRAM]
  --once            play a rush hour, a broken release and the loss of a machine in the terminal, check the result, and stop
  --release         fly the full fleet; without --binary, build with all optimizations, which takes much longer
  --binary PROGRAM  use an installed program, such as `shoal`, instead of compiling Shoal; SHOAL_BINARY does the same";

#[derive(Debug, PartialEq, Eq)]
pub struct DemoOptions {
    pub once: bool,
    pub release: bool,
    /// A path, or a name in `PATH`.
    pub binary: Option<PathBuf>,
}

impl DemoOptions {
    /// `variable` is the value of `SHOAL_BINARY`.
    pub fn parse(arguments: &[String], variable: Option<OsString>) -> Result<Self> {
        let mut options = Self { once: false, release: false, binary: variable.filter(|value| !value.is_empty()).map(PathBuf::from) };
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            match argument.as_str() {
                "--once" => options.once = true,
                "--release" => options.release = true,
                "--binary" => {
                    let program = rest.next().filter(|value| !value.starts_with("--"));
                    options.binary = Some(program.with_context(|| format!("--binary needs a program\n{USAGE}"))?.into());
                }
                _ => bail!("unknown argument `{argument}`\n{USAGE}"),
            }
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &str, variable: Option<&str>) -> Result<DemoOptions> {
        DemoOptions::parse(&arguments.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), variable.map(OsString::from))
    }

    #[test]
    fn the_flag_overrides_the_variable() {
        let binary = |arguments, variable| parse(arguments, variable).unwrap().binary;
        assert_eq!(binary("--once", None), None);
        assert_eq!(binary("", Some("")), None);
        assert_eq!(binary("--release", Some("/opt/shoal")), Some("/opt/shoal".into()));
        assert_eq!(binary("--binary shoal --once", Some("/opt/shoal")), Some("shoal".into()));
    }

    #[test]
    fn refuses_incomplete_and_unknown_arguments() {
        for arguments in ["--binary", "--binary --once", "--twice"] {
            assert!(parse(arguments, None).is_err(), "{arguments}");
        }
    }
}
