//! `cargo xtask fleet`: plays drones against `sample-apps/drones` and keeps the ledger of their reports. Uses only the app's public routes.

mod drone;
mod gateways;
mod ledger;
mod options;
mod sender;
mod viewer;

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering::Relaxed, mpsc},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::signals::{Waiter, Wake};

use self::{drone::Drone, gateways::Target, sender::Control, viewer::Viewer};

pub use self::{drone::now_ms, options::Options, viewer::View};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Flies until `--reports` are accepted or until Ctrl-C, and prints the ledger.
///
/// # Errors
/// The arguments are wrong, the API rejects a report or stays unreachable, or a report is lost.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(root, arguments)?;
    let signals = Waiter::block();
    let (interrupt, interrupted) = mpsc::channel();
    std::thread::spawn(move || {
        while signals.wait() != Wake::Stop {}
        let _ = interrupt.send(());
        // A second Ctrl-C does not wait for the ledger.
        while signals.wait() != Wake::Stop {}
        std::process::exit(130);
    });
    let fleet = Fleet::launch(options)?;
    let mut printed = Instant::now();
    while fleet.is_flying() && interrupted.recv_timeout(Duration::from_millis(20)).is_err() {
        if printed.elapsed() >= PROGRESS_INTERVAL {
            printed = Instant::now();
            let view = fleet.view();
            eprintln!("{:>5} s: {} accepted, {} a second, lag {}", fleet.start.elapsed().as_secs(), fleet.accepted(), view.rate, view.lag);
        }
    }
    fleet.land()
}

/// Drones in flight, and a viewer of the page's event stream.
pub struct Fleet {
    control: Arc<Control>,
    senders: Vec<JoinHandle<Result<Vec<Drone>>>>,
    viewer: Viewer,
    target: Target,
    /// The ids of this fleet begin with it, so that the ledger ignores other drones.
    prefix: String,
    start: Instant,
}

impl Fleet {
    /// Starts all drones.
    pub fn launch(options: Options) -> Result<Self> {
        let prefix = format!("{:08x}-", drone::random() as u32);
        let control = Arc::new(Control::new(&options));
        let viewer = Viewer::start(&options.target, &prefix);
        let cities = drone::cities()?;
        let connections = options.connections.min(options.drones);
        let start = Instant::now();
        let senders = (0..connections).map(|number| {
            let drones = (number..options.drones).step_by(connections).map(|index| Drone::new(&prefix, index, &cities)).collect();
            let gateways = options.target.gateways(number);
            let control = Arc::clone(&control);
            std::thread::spawn(move || sender::run(drones, gateways, &control))
        });
        Ok(Self { senders: senders.collect(), control, viewer, target: options.target, prefix, start })
    }

    /// Lets the first `drones` report `rate` times a second each; the others pause.
    pub fn set_load(&self, drones: usize, rate: f64) {
        self.control.set_load(drones, rate);
    }

    pub fn accepted(&self) -> u64 {
        self.control.accepted.load(Relaxed)
    }

    /// Requests that the API answered with 500. Their reports were sent again.
    pub fn faults(&self) -> u64 {
        self.control.faults.load(Relaxed)
    }

    /// What the page shows now.
    pub fn view(&self) -> View {
        self.viewer.view()
    }

    /// False when all reports are sent, or after an error.
    pub fn is_flying(&self) -> bool {
        !self.senders.iter().all(JoinHandle::is_finished)
    }

    /// Fails with the cause if the drones have stopped.
    pub fn ensure_flying(&mut self) -> Result<()> {
        if self.is_flying() {
            return Ok(());
        }
        self.join_senders()?;
        bail!("the drones have no more reports to send")
    }

    fn join_senders(&mut self) -> Result<Vec<Drone>> {
        let mut drones = Vec::new();
        for sender in std::mem::take(&mut self.senders) {
            let result = sender.join().map_err(|_| anyhow!("a sender panicked"))?;
            drones.extend(result.with_context(|| match self.accepted() {
                0 => "the drones could not start".to_owned(),
                accepted => format!("the drones failed after {accepted} accepted reports"),
            })?);
        }
        Ok(drones)
    }

    /// Stops the drones, waits until the store has every accepted report, and prints the ledger.
    ///
    /// # Errors
    /// A drone has failed, or a report is lost or counted twice.
    pub fn land(self) -> Result<()> {
        let Summary { accepted, lost, repeated, sending, storing, ages } = self.finish()?;
        let rate =
            |reports: u64, time: Duration| format!("{:.0} reports/s in {:.1} s", reports as f64 / time.as_secs_f64(), time.as_secs_f64());
        println!("accepted    {accepted} ({}; {repeated} requests were repeated)", rate(accepted, sending));
        println!("lost        {lost}");
        println!("end to end  {}, until the store had the last one", rate(accepted - lost, storing));
        println!("age         {ages}");
        ensure!(lost == 0, "{lost} of {accepted} accepted reports are not in the store");
        Ok(())
    }

    /// Stops the drones and waits until the store has every accepted report.
    pub fn finish(mut self) -> Result<Summary> {
        self.control.is_stopping.store(true, Relaxed);
        let drones = self.join_senders()?;
        let sending = self.start.elapsed();
        let lost = ledger::settle(&mut self.target.gateways(0), &self.prefix, &drones)?;
        let (accepted, repeated) = (self.accepted(), self.control.repeated.load(Relaxed));
        Ok(Summary { accepted, lost, repeated, sending, storing: self.start.elapsed(), ages: self.viewer.describe_ages() })
    }
}

/// What became of the reports of a fleet.
pub struct Summary {
    pub accepted: u64,
    pub lost: u64,
    pub repeated: u64,
    /// From the launch until the last report was accepted.
    pub sending: Duration,
    /// From the launch until the store had the last one.
    pub storing: Duration,
    /// Of the positions on the page.
    pub ages: String,
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.control.is_stopping.store(true, Relaxed);
    }
}
