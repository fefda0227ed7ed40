//! The command line of `cargo xtask fleet`.

use std::{fs, path::Path};

use anyhow::{Context, Result, bail, ensure};

use super::gateways::Target;

const USAGE: &str = "usage: cargo xtask fleet --url URL [--drones 200] [--rate 1] [--reports N]
  --url URL          a gateway, like http://drones.localhost:8080; repeat it for several, and drones move on when one fails
  --drones N         number of drones [200]
  --rate R           reports a second of each drone [1]; a drone waits until its last report is accepted
  --reports N        stop after this many reports [at Ctrl-C]
  --connections N    requests at once [128]
  --host NAME        the host of the app's routes [that of the first URL; drones.localhost for an IP address]
  --key-file PATH    the drones' key [sample-apps/drones/drone-key.txt]";

const KEY_FILE: &str = "sample-apps/drones/drone-key.txt";

/// As many records fit the bucket `positions`.
const DRONES_MAX: usize = 20_000;

/// Each connection is a thread.
const CONNECTIONS_MAX: usize = 1_000;

pub struct Options {
    pub target: Target,
    pub key: String,
    pub drones: usize,
    pub rate: f64,
    pub reports: Option<u64>,
    pub connections: usize,
}

impl Options {
    /// The defaults, for the gateways `urls`.
    pub fn new(root: &Path, urls: &[String]) -> Result<Self> {
        let key = read_key(&root.join(KEY_FILE))?;
        Ok(Self { target: Target::parse(urls)?, key, drones: 200, rate: 1.0, reports: None, connections: 128 })
    }

    pub fn parse(root: &Path, arguments: &[String]) -> Result<Self> {
        let (pairs, rest) = arguments.as_chunks::<2>();
        let urls: Vec<String> = pairs.iter().filter(|[flag, _]| flag == "--url").map(|[_, url]| url.clone()).collect();
        ensure!(rest.is_empty() && !urls.is_empty(), USAGE);
        let mut options = Self::new(root, &urls)?;
        for [flag, value] in pairs {
            let wrong = || format!("`{flag}` takes a number, not `{value}`");
            match flag.as_str() {
                "--url" => {}
                "--drones" => options.drones = value.parse().with_context(wrong)?,
                "--rate" => options.rate = value.parse().with_context(wrong)?,
                "--reports" => options.reports = Some(value.parse().with_context(wrong)?),
                "--connections" => options.connections = value.parse().with_context(wrong)?,
                "--host" => options.target.host.clone_from(value),
                "--key-file" => options.key = read_key(Path::new(value))?,
                _ => bail!(USAGE),
            }
        }
        ensure!((1..=DRONES_MAX).contains(&options.drones), "`--drones` is 1 to {DRONES_MAX}");
        ensure!((1..=CONNECTIONS_MAX).contains(&options.connections), "`--connections` is 1 to {CONNECTIONS_MAX}");
        ensure!((0.01..=1_000.0).contains(&options.rate), "`--rate` is 0.01 to 1000");
        Ok(options)
    }
}

fn read_key(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).with_context(|| format!("reading the drones' key from {}", path.display()))?.trim().to_owned())
}
