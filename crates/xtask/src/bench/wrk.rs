//! Load by wrk. Owns its command line and parsing its report; must never interpret the figures.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

/// The connections with which the CPU time per request is measured.
pub const CONNECTIONS: u32 = 64;

/// Result of a run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Report {
    /// Number of responses.
    pub requests: f64,
    /// Responses other than 2xx and 3xx.
    pub bad: f64,
    /// Failed connections, incomplete responses and timeouts.
    pub socket_errors: f64,
    /// Median latency in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile of the latency in milliseconds.
    pub p99_ms: f64,
}

/// Requests that all get the same answer.
pub struct Exchange<'a> {
    pub host: &'a str,
    pub method: &'a str,
    /// A `%d` in it takes the numbers below `paths` in turn.
    pub path: &'a str,
    pub paths: u32,
    pub body: &'a str,
    /// The body of each response, whose status is 200.
    pub answer: &'a str,
}

/// A running wrk; killed when dropped before its end.
#[derive(Debug)]
pub struct Run(Option<Child>);

impl Run {
    /// Sends `GET path` with the host `host` to `address` on `connections` connections with one thread for `seconds`.
    pub fn start(address: &str, host: &str, path: &str, connections: u32, seconds: u64) -> Result<Self> {
        Self::start_with(address, host, path, &[], connections, seconds)
    }

    /// The same with more headers, each as `NAME: VALUE`.
    pub fn start_with(address: &str, host: &str, path: &str, headers: &[String], connections: u32, seconds: u64) -> Result<Self> {
        Self::spawn(Self::command(address, host, path, headers, connections, seconds))
    }

    fn command(address: &str, host: &str, path: &str, headers: &[String], connections: u32, seconds: u64) -> Command {
        let mut command = Command::new("wrk");
        command
            .args(["-t1", "--latency", "-c", &connections.to_string(), "-d", &format!("{seconds}s"), "--timeout", "30s"])
            .args(headers.iter().flat_map(|header| ["-H", header]))
            .args(["-H", &format!("Host: {host}"), &format!("http://{address}{path}")]);
        command
    }

    fn spawn(mut command: Command) -> Result<Self> {
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("wrk is needed: apt-get install wrk")?;
        Ok(Self(Some(child)))
    }

    /// Waits for the end of the run.
    pub fn finish(self) -> Result<Report> {
        parse_report(&self.output()?)
    }

    fn output(mut self) -> Result<String> {
        let child = self.0.take().context("a run is finished once")?;
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "wrk failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// One complete run.
pub fn load(address: &str, host: &str, connections: u32, seconds: u64) -> Result<Report> {
    Run::start(address, host, "/", connections, seconds)?.finish()
}

/// Runs [`load_checked`] against all `addresses` at once. Returns the number of answers.
pub fn load_each(addresses: &[&str], exchange: &Exchange<'_>, connections: u32, seconds: u64) -> Result<f64> {
    std::thread::scope(|threads| {
        let runs: Vec<_> =
            addresses.iter().map(|address| threads.spawn(|| load_checked(address, exchange, connections, seconds))).collect();
        runs.into_iter().map(|run| Ok(run.join().expect("a run of wrk does not panic")?.requests)).sum()
    })
}

/// One complete run that compares every response with that of `exchange`; a difference is an error.
pub fn load_checked(address: &str, exchange: &Exchange<'_>, connections: u32, seconds: u64) -> Result<Report> {
    let Exchange { host, method, path, paths, body, answer } = *exchange;
    let script = tempfile::NamedTempFile::new()?;
    fs::write(&script, include_str!("checked.lua"))?;
    let mut command = Run::command(address, host, "/", &[], connections, seconds);
    command.arg("-s").arg(script.path()).args(["--", method, path, &paths.to_string(), body, answer]);
    parse_checked_report(&Run::spawn(command)?.output()?).with_context(|| format!("{method} {host}{path}"))
}

/// Requires the count of right answers, because wrk also runs when its script does not.
fn parse_checked_report(text: &str) -> Result<Report> {
    let report = parse_report(text)?;
    let (_, checked) = text.split_once("Right answers: ").context("wrk did not run its script")?;
    let (right, first_wrong) = checked.split_once('\n').unwrap_or((checked, ""));
    ensure!(right.parse::<f64>()? == report.requests, "{right} of {} answers were right. {}", report.requests, first_wrong.trim());
    ensure!(report.socket_errors == 0.0, "{} requests got no answer", report.socket_errors);
    Ok(report)
}

fn parse_report(text: &str) -> Result<Report> {
    let value_after = |mark: &str| text.lines().find_map(|line| line.trim().strip_prefix(mark)).map(str::trim);
    let requests = text.lines().find(|line| line.contains(" requests in ")).and_then(|line| line.split_whitespace().next());
    let errors = value_after("Socket errors:").unwrap_or_default();
    Ok(Report {
        requests: requests.with_context(|| format!("wrk counts no requests:\n{text}"))?.parse()?,
        bad: value_after("Non-2xx or 3xx responses:").unwrap_or("0").parse()?,
        socket_errors: errors.split(|letter: char| !letter.is_ascii_digit()).filter_map(|number| number.parse::<f64>().ok()).sum(),
        p50_ms: millis(value_after("50%").unwrap_or("0ms"))?,
        p99_ms: millis(value_after("99%").unwrap_or("0ms"))?,
    })
}

fn millis(text: &str) -> Result<f64> {
    let units = [("us", 1e-3), ("ms", 1.0), ("s", 1e3), ("m", 6e4)];
    let found = units.into_iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?.parse::<f64>().ok()?, factor)));
    let (number, factor) = found.with_context(|| format!("`{text}` is no time"))?;
    Ok(number * factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_report() {
        let text = "Running 5s test @ http://127.0.0.1:1/\n  1 threads and 64 connections\n  Latency Distribution\n     50%  812.00us\n     75%    1.00ms\n     \
                    90%    2.00ms\n     99%    1.25s \n  12345 requests in 5.00s, 1.00MB read\n  Socket errors: connect 0, read 3, write 0, timeout 4\n  \
                    Non-2xx or 3xx responses: 17\nRequests/sec:   2469.00\n";
        let report = parse_report(text).unwrap();
        assert_eq!(report, Report { requests: 12345.0, bad: 17.0, socket_errors: 7.0, p50_ms: 0.812, p99_ms: 1250.0 });
        assert!(parse_report("nothing").is_err());
    }

    #[test]
    fn checked_report_needs_every_answer_right() {
        let check = |rest: &str| parse_checked_report(&format!("  7 requests in 1.00s\n{rest}")).map_err(|error| error.to_string());
        assert_eq!(check("Right answers: 7\n").unwrap().requests, 7.0);
        assert_eq!(check("Right answers: 6\nThe first other: 200 no\n").unwrap_err(), "6 of 7 answers were right. The first other: 200 no");
        assert_eq!(check("  Socket errors: read 2\nRight answers: 7\n").unwrap_err(), "2 requests got no answer");
        assert_eq!(check("").unwrap_err(), "wrk did not run its script");
    }
}
