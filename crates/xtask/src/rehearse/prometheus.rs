//! Debian's Prometheus on the laptop, with the rules of deploy/prometheus in fast motion: a minute takes five seconds.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use harness::daemon::Daemon;
use serde_json::{Value, json};

use crate::{
    process,
    rehearse::wait::{self, PATIENCE},
};

pub const NEEDS: &str = "needs Prometheus: apt-get install --no-install-recommends prometheus";

/// In the network namespace of the rehearsal.
const ADDRESS: &str = "127.0.0.1:9099";

/// Killed when dropped.
pub struct Prometheus {
    _process: Daemon,
}

pub fn is_installed() -> bool {
    Command::new("prometheus").arg("--version").output().is_ok()
}

impl Prometheus {
    /// Returns when it has scraped all `targets`.
    pub fn start(directory: &Path, targets: &[String]) -> Result<Self> {
        let mut rules =
            fs::read_to_string(process::root().join("deploy/prometheus/alerts.yml"))?.replace("[1h])) > 25 * 3600", "[5s])) > 60");
        for (minutes, before) in (1..=15).flat_map(|minutes| [(minutes, "for: "), (minutes, "["), (minutes, "offset ")]) {
            rules = rules.replace(&format!("{before}{minutes}m"), &format!("{before}{}s", 5 * minutes));
        }
        fs::write(directory.join("alerts.yml"), rules.replace(":15s]", ":1s]"))?;
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "shoal", "static_configs": [{"targets": targets}]}],
        });
        fs::write(directory.join("prometheus.yml"), config.to_string())?;
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", "--web.listen-address", ADDRESS]);
        let prometheus = Self { _process: Daemon::spawn(command.current_dir(directory).stderr(Stdio::null())).context(NEEDS)? };
        wait::until(PATIENCE, || {
            ensure!(prometheus.labels("up == 1", "instance")?.len() == targets.len(), "Prometheus does not reach all servers");
            Ok(())
        })?;
        Ok(prometheus)
    }

    /// The values of `label` in the result of `query`.
    pub fn labels(&self, query: &str, label: &str) -> Result<BTreeSet<String>> {
        let output =
            process::output(Command::new("promtool").args(["query", "instant", "-o", "json", &format!("http://{ADDRESS}"), query]))?;
        let samples: Vec<Value> = serde_json::from_str(&output)?;
        Ok(samples.iter().filter_map(|sample| Some(sample["metric"][label].as_str()?.to_owned())).collect())
    }

    pub fn until_firing(&self, alert: &str, is_expected: bool) -> Result<()> {
        wait::until(PATIENCE, || {
            let firing = self.labels(r#"ALERTS{alertstate="firing"}"#, "alertname")?;
            ensure!(firing.contains(alert) == is_expected, "{alert} is wrong in the alerts that fire: {firing:?}");
            Ok(())
        })
    }
}
