//! Holds the messages of an idle component back until it passes its health check. Nothing else checks an idle component.

use std::sync::Arc;

use model::health::HttpCheck;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{
    assignment::state::ProgramKey,
    programs::{
        engine::CheckOutcome,
        health::{HealthProber, check_subject},
    },
};

/// The health check of a component that is idle or was.
#[derive(Debug, Clone, PartialEq)]
pub struct IdleCheck {
    check: HttpCheck,
    ordinal: u32,
    woken_at: Option<Instant>,
}

pub struct HealthGate<P> {
    prober: Arc<P>,
    key: ProgramKey,
    /// Locked during a check, so that all waiting messages share it.
    last: Mutex<LastCheck>,
}

enum LastCheck {
    None,
    Passed(Instant),
    /// It is repeated until it passes, also when the component is no longer idle. With how it failed.
    Failed(IdleCheck, String),
}

impl IdleCheck {
    pub fn new(check: HttpCheck, ordinal: u32) -> Self {
        Self { check, ordinal, woken_at: None }
    }

    /// The same for a component that is no longer idle.
    pub fn woken(self) -> Self {
        Self { woken_at: self.woken_at.or_else(|| Some(Instant::now())), ..self }
    }

    /// A woken component counts as healthy until enough regular checks have failed. This one covers that time.
    fn is_needed(&self) -> bool {
        let HttpCheck { interval, timeout, unhealthy_after, .. } = &self.check;
        let until_unhealthy = interval.duration().saturating_add(timeout.duration()).saturating_mul(*unhealthy_after);
        self.woken_at.is_none_or(|at| at.elapsed() < until_unhealthy)
    }
}

impl<P: HealthProber> HealthGate<P> {
    pub fn new(prober: Arc<P>, key: ProgramKey) -> Self {
        Self { prober, key, last: Mutex::new(LastCheck::None) }
    }

    /// Returns when a message may run. A passed check holds for its interval. `report` gets each new reason to wait.
    pub async fn pass(&self, idle: Option<IdleCheck>, report: impl Fn(String)) {
        let mut last = self.last.lock().await;
        let idle = match (&*last, idle.filter(IdleCheck::is_needed)) {
            (LastCheck::Passed(at), Some(idle)) if at.elapsed() < idle.check.interval.duration() => return,
            (_, Some(idle)) => idle,
            (LastCheck::Failed(idle, _), None) => idle.clone(),
            (_, None) => return,
        };
        loop {
            let how = match self.prober.send_check(&self.key, idle.ordinal, &idle.check).await {
                CheckOutcome::Passed => break,
                CheckOutcome::Failed { how } => how,
                CheckOutcome::Skipped if idle.check.path.is_empty() => "the first checks have not ended".to_owned(),
                CheckOutcome::Skipped => "which found no free sandbox".to_owned(),
            };
            if !matches!(&*last, LastCheck::Failed(_, before) if *before == how) {
                report(format!("{} {how}", check_subject(&idle.check)));
            }
            *last = LastCheck::Failed(idle.clone(), how);
            sleep(idle.check.interval.duration()).await;
        }
        *last = LastCheck::Passed(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicU32, Ordering::Relaxed},
        time::Duration,
    };

    use api::node::Wanted;
    use model::quantity::Millis;

    use super::*;
    use crate::fixtures::place;

    /// Counts checks, and fails the first three.
    #[derive(Default)]
    struct Recovering(AtomicU32);

    impl HealthProber for Recovering {
        fn send_check(self: &Arc<Self>, _: &ProgramKey, _: u32, _: &HttpCheck) -> impl Future<Output = CheckOutcome> + Send {
            let failed = CheckOutcome::Failed { how: "which answered 503".to_owned() };
            std::future::ready(if self.0.fetch_add(1, Relaxed) < 3 { failed } else { CheckOutcome::Passed })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_wait_for_one_check_until_regular_checks_take_over() {
        let prober = Arc::<Recovering>::default();
        let gate = HealthGate::new(prober.clone(), ProgramKey::of(&place("mail/send", 1, 1, Wanted::Run)));
        let check = HttpCheck { path: "/health".to_owned(), interval: Millis(1_000), timeout: Millis(1_000), unhealthy_after: 3 };
        let idle = IdleCheck::new(check, 1);
        let reasons = std::cell::RefCell::new(Vec::new());
        let checks_after = async |idle: Option<&IdleCheck>| {
            gate.pass(idle.cloned(), |reason| reasons.borrow_mut().push(reason)).await;
            prober.0.load(Relaxed)
        };
        assert_eq!(checks_after(None).await, 0);
        assert_eq!(tokio::join!(checks_after(Some(&idle)), checks_after(Some(&idle)), checks_after(None)), (4, 4, 4));
        assert_eq!(*reasons.borrow(), ["the health check GET /health, which answered 503"]);
        let woken = idle.woken();
        for (seconds, expected) in [(2, 5), (0, 5), (6, 5)] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(checks_after(Some(&woken)).await, expected, "after {seconds} s more");
        }
    }
}
