//! The shop's users: they read pages, place orders, read them back and follow the feed, all week. Owns what they see; must never know the scene.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Result;

use super::{
    balancer::Balancer,
    request::{Failure, Request, SHOP_HOST, Target},
    shell::Shell,
    verdict::Observations,
    why,
};

/// Between two requests of one user.
const THINK_TIME: Duration = Duration::from_millis(200);

pub struct Traffic {
    pub balancer: Balancer,
    small_apps: usize,
    small_app_turn: AtomicUsize,
    is_stopping: AtomicBool,
    orders: Mutex<Orders>,
    /// Held for reading during each request that places or reads an order.
    ordering: RwLock<()>,
    seen: Mutex<Observations>,
    /// The latest request that failed, and its gateway.
    suspect: Mutex<Option<(Request, String)>>,
}

#[derive(Default)]
struct Orders {
    key: String,
    sent: u64,
    acknowledged: Vec<String>,
}

impl Traffic {
    pub fn new(balancer: Balancer, small_apps: usize) -> Arc<Self> {
        let (small_app_turn, is_stopping, orders, ordering, seen, suspect) = Default::default();
        Arc::new(Self { balancer, small_apps, small_app_turn, is_stopping, orders, ordering, seen, suspect })
    }

    /// Starts `users` of each kind, and an operator who asks `why` on `laptop` when a request fails.
    pub fn start(self: &Arc<Self>, users: usize, laptop: Shell) {
        let habits: [fn(&Self); 5] = [Self::read_page, Self::visit_small_app, Self::place_order, Self::read_order, Self::follow_feed];
        for habit in habits.into_iter().cycle().take(users * habits.len()) {
            repeat(Arc::clone(self), habit);
        }
        repeat(Arc::clone(self), move |traffic| traffic.ask_why(&laptop));
    }

    /// Users end after their current request.
    pub fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// What was seen since the scene began.
    pub fn seen(&self) -> MutexGuard<'_, Observations> {
        lock(&self.seen)
    }

    pub fn key(&self) -> String {
        lock(&self.orders).key.clone()
    }

    pub fn use_key(&self, key: &str) {
        key.clone_into(&mut lock(&self.orders).key);
    }

    /// The ids of the acknowledged orders, oldest first.
    pub fn acknowledged(&self) -> Vec<String> {
        lock(&self.orders).acknowledged.clone()
    }

    /// Runs `delete` while no user places or reads an order, and then forgets the acknowledged orders.
    pub fn forget_orders(&self, delete: impl FnOnce() -> Result<()>) -> Result<()> {
        let _paused = self.ordering.write();
        delete()?;
        lock(&self.orders).acknowledged.clear();
        Ok(())
    }

    /// The id and the request of an order that was never sent.
    fn next_order(&self) -> (String, Request) {
        let mut orders = lock(&self.orders);
        orders.sent += 1;
        let id = format!("order-{}", orders.sent);
        let request = Request::order(&id, &orders.key);
        (id, request)
    }

    fn place_order(&self) {
        let _ordering = self.ordering.read();
        let (id, request) = self.next_order();
        let (gateway, result) = self.balancer.send(false, |gateway| request.send(gateway));
        self.seen().writes += 1;
        match result {
            Ok(()) => lock(&self.orders).acknowledged.push(id),
            Err(failure) => {
                *self.seen().failed_writes.entry(failure).or_default() += 1;
                *lock(&self.suspect) = Some((request, gateway.to_owned()));
            }
        }
    }

    fn read_page(&self) {
        self.get(&Request::page(), Request::send);
    }

    fn visit_small_app(&self) {
        self.get(&Request::small_app(self.small_app_turn.fetch_add(1, Relaxed) % self.small_apps), Request::send);
    }

    /// Every gateway must see the order that was acknowledged last.
    fn read_order(&self) {
        let _ordering = self.ordering.read();
        let Some(id) = lock(&self.orders).acknowledged.last().cloned() else { return };
        self.get(&Request::api(&format!("/api/orders/{id}"), "1"), Request::send);
    }

    fn follow_feed(&self) {
        let Some(mut stream) = self.get(&Request::get(Target::Feed, SHOP_HOST, "/api/feed", ""), Request::subscribe) else { return };
        loop {
            let mut chunk = Vec::new();
            match stream.read_chunk(&mut chunk) {
                Ok(true) => self.seen().events += String::from_utf8_lossy(&chunk).matches("data: ").count() as u64,
                Ok(false) => return,
                Err(_) => return self.seen().cut_streams += 1,
            }
        }
    }

    fn get<T>(&self, request: &Request, send: impl Fn(&Request, &str) -> Result<T, Failure>) -> Option<T> {
        let (gateway, result) = self.balancer.send(true, |gateway| send(request, gateway));
        self.seen().gets += 1;
        if let Err(failure) = &result {
            *self.seen().failed_gets.entry((request.target, failure.clone())).or_default() += 1;
            *lock(&self.suspect) = Some((request.clone(), gateway.to_owned()));
        }
        result.ok()
    }

    fn ask_why(&self, laptop: &Shell) {
        let Some((request, gateway)) = lock(&self.suspect).take() else { return };
        let fails = || {
            self.balancer.serves(&gateway)
                && match request.target {
                    Target::Feed => request.subscribe(&gateway).is_err(),
                    _ if request.key.is_some() => self.next_order().1.send(&gateway).is_err(),
                    _ => request.send(&gateway).is_err(),
                }
        };
        let verdict = why::misleading_verdict(laptop, &request, fails);
        self.seen().misleading_why.extend(verdict);
    }
}

fn repeat(traffic: Arc<Traffic>, habit: impl Fn(&Traffic) + Send + 'static) {
    std::thread::spawn(move || {
        while !traffic.is_stopping.load(Relaxed) {
            habit(&traffic);
            std::thread::sleep(THINK_TIME);
        }
    });
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
