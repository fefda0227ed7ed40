//! Gets and renews the certificates of `tls: auto`, on the leader. `control::acme` decides what is due, `issuer.rs` talks to the issuer.
//!
//! Nothing of an order is replicated: a new leader begins it again, and the issuer reuses the validation.

mod issuer;
mod orders;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use certificates::CertificateInfo;
use control::{
    acme::{self, Validity, WantedCertificate},
    admission::route_certificates::stored_chain,
};
use model::id::{Index, ObjectId, Timestamp};
use state::{SecretRecord, State};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use self::{issuer::Suggestion, orders::Orders};
use crate::{
    clock,
    context::ServerContext,
    leading::while_deciding,
    limits::{ACME_ASK_EVERY, ACME_ASK_MIN, ACME_IDLE_EVERY, ACME_ORDERS_MAX, ACME_PAUSE, ACME_SPREAD_WAIT},
};

/// Runs until the process stops.
pub(crate) async fn run(context: Arc<ServerContext>) {
    if !context.settings.orders_certificates {
        return context.replica.stop.cancelled().await;
    }
    // Dropping the future ends its orders.
    while_deciding(&context.replica, || Renewer::new(&context).run()).await;
}

/// What one leader keeps.
struct Renewer {
    context: Arc<ServerContext>,
    orders: Arc<Orders>,
    /// By Secret.
    hosts: BTreeMap<ObjectId, Host>,
    running: JoinSet<(ObjectId, Ended)>,
}

enum Ended {
    Ordered,
    /// The issuer was asked when to renew.
    Asked(Option<Suggestion>),
}

struct Host {
    /// Gateways need a moment to learn of a new route, and the state of an order's result.
    not_before: Instant,
    is_busy: bool,
    /// The version of the Secret that was read, and the issuer that it was read for.
    read: Option<(Index, String)>,
    stored: Option<Stored>,
}

/// A certificate of the current issuer.
struct Stored {
    chain: String,
    validity: Validity,
    ask_at: Timestamp,
}

impl Renewer {
    fn new(context: &Arc<ServerContext>) -> Self {
        Self { context: context.clone(), orders: Arc::new(Orders::new(context.clone())), hosts: BTreeMap::new(), running: JoinSet::new() }
    }

    async fn run(mut self) {
        let mut applied = self.context.replica.consensus.applied_index();
        let mut tidy_at = Instant::now();
        loop {
            applied.mark_unchanged();
            let state = self.context.state();
            let mut wait = ACME_IDLE_EVERY;
            if acme::obstacle(&state).is_none() {
                let wanted = acme::wanted(&state);
                wait = wait.min(self.start_due(&state, &wanted));
                self.settle_outdated(&state, &wanted).await;
                if tidy_at <= Instant::now() {
                    tidy_at = Instant::now() + ACME_IDLE_EVERY;
                    self.delete_expired(&state, &wanted).await;
                }
            }
            tokio::select! {
                Some(ended) = self.running.join_next() => self.record_end(ended.expect("an order neither panics nor is aborted")),
                // Many entries are applied in a second, and few concern a host.
                Ok(()) = async { sleep(ACME_PAUSE).await; applied.changed().await } => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Starts what is due. Returns the time until more is.
    fn start_due(&mut self, state: &State, wanted: &BTreeMap<ObjectId, WantedCertificate>) -> std::time::Duration {
        self.hosts.retain(|id, host| host.is_busy || wanted.contains_key(id));
        let (spec, now, mut wait) = (state.cluster_spec(), clock::now(), ACME_IDLE_EVERY);
        for (id, wanted) in wanted {
            let new = || Host { not_before: Instant::now() + ACME_SPREAD_WAIT, is_busy: false, read: None, stored: None };
            let host = self.hosts.entry(id.clone()).or_insert_with(new);
            let record = state.secret(id);
            if host.read.as_ref().map(|(version, issuer)| (*version, issuer.as_str()))
                != record.map(|record| (record.version, spec.acme_directory()))
            {
                host.read = record.map(|record| (record.version, spec.acme_directory().to_owned()));
                host.stored = record
                    .filter(|record| acme::issuer_of(record) == Some(spec.acme_directory()))
                    .and_then(|record| read(&self.context, record));
            }
            let order_at = acme::next_order(state, wanted, host.stored.as_ref().map(|stored| stored.validity));
            let due_at = host.stored.as_ref().map_or(order_at, |stored| stored.ask_at.min(order_at));
            let left =
                std::time::Duration::from_millis(due_at.millis_since(now)).max(host.not_before.saturating_duration_since(Instant::now()));
            if !left.is_zero() {
                wait = wait.min(left);
            } else if !host.is_busy && self.running.len() < ACME_ORDERS_MAX {
                host.is_busy = true;
                let (orders, id, name) = (self.orders.clone(), id.clone(), wanted.host.clone());
                let chain = host.stored.as_ref().map(|stored| stored.chain.clone());
                self.running.spawn(async move {
                    match chain {
                        Some(chain) if order_at > now => return (id, Ended::Asked(orders.ask(&chain).await)),
                        chain => orders.order(&id, &name, chain.as_deref()).await,
                    }
                    (id, Ended::Ordered)
                });
            }
        }
        let waiting = self.hosts.values().filter(|host| host.stored.as_ref().is_none_or(|stored| stored.validity.ends <= now));
        self.context.metrics.certificates_missing.set(waiting.count() as i64);
        wait
    }

    fn record_end(&mut self, (id, ended): (ObjectId, Ended)) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        (host.is_busy, host.not_before) = (false, Instant::now() + ACME_SPREAD_WAIT);
        if let (Ended::Asked(suggestion), Some(stored)) = (ended, &mut host.stored) {
            stored.validity.suggested = suggestion.map(|one| one.window).or(stored.validity.suggested);
            let after = suggestion.map_or(ACME_ASK_EVERY, |one| one.ask_again.clamp(ACME_ASK_MIN, ACME_ASK_EVERY));
            stored.ask_at = Timestamp(clock::now().0 + after.as_millis() as u64);
        }
    }

    /// Forgets the failures of hosts that no route has any more, or that need no order.
    async fn settle_outdated(&self, state: &State, wanted: &BTreeMap<ObjectId, WantedCertificate>) {
        let validity = |id| Some(self.hosts.get(id)?.stored.as_ref()?.validity);
        let failing = wanted.iter().filter(|(id, wanted)| !acme::is_failure_outdated(state, wanted, validity(*id), clock::now()));
        let hosts: BTreeSet<&str> = failing.map(|(_, wanted)| wanted.host.as_str()).collect();
        let outdated: Vec<&str> = state.acme_failed_hosts().filter(|host| !hosts.contains(host)).collect();
        for host in outdated {
            self.orders.settle(host).await;
        }
    }

    /// An unused certificate stays until it expires, so that an app which is created again orders none.
    async fn delete_expired(&self, state: &State, wanted: &BTreeMap<ObjectId, WantedCertificate>) {
        let unused = state.secrets().filter(|record| acme::issuer_of(record).is_some() && !wanted.contains_key(&record.id));
        let expired: Vec<_> =
            unused.filter(|record| read(&self.context, record).is_some_and(|stored| stored.validity.ends <= clock::now())).collect();
        for record in expired {
            self.orders.delete(record).await;
        }
    }
}

impl Drop for Renewer {
    fn drop(&mut self) {
        self.context.metrics.certificates_missing.set(0);
    }
}

fn read(context: &ServerContext, record: &SecretRecord) -> Option<Stored> {
    let chain = stored_chain(&context.cluster_key, record)?;
    let info = CertificateInfo::parse(&chain).ok()?;
    let time = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000));
    let validity = Validity::of(record, time(info.not_before), time(info.not_after));
    // An issuer that wants every certificate renewed at once must not get an order every few seconds.
    let ask_at = Timestamp(validity.begins.0 + (validity.ends.millis_since(validity.begins) / 10).min(ACME_ASK_EVERY.as_millis() as u64));
    Some(Stored { chain, validity, ask_at })
}
