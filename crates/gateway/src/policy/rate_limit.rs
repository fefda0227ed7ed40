//! `rateLimit`: each gateway decides alone by the generic cell rate algorithm, and learns from time to time what the others have
//! admitted. Owns the buckets of this node; must never wait, and never read a clock.

use std::{net::IpAddr, time::Duration};

use antidote::{Mutex, MutexGuard};
use http::Request;
use model::{policy::RequestValue, recent::RecentMap};
use tokio::sync::Notify;

use super::client_value;
use crate::limits::RATE_KEYS_MAX;

/// Requests on different threads rarely need the same lock.
const SHARDS: usize = 16;

/// The limit of one route.
#[derive(Debug)]
pub(crate) struct RateLimit {
    by: RequestValue,
    seed: [u8; 8],
    /// What one request costs: `every` divided by `requests`.
    cost_ns: u64,
    /// What a client may owe: the cost of `burst` requests.
    burst_ns: u64,
}

/// The buckets of all routes of a gateway.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    shards: [Mutex<Shard>; SHARDS],
    /// Notified when a shard has its first key to report.
    pub(crate) used: Notify,
}

#[derive(Debug)]
struct Shard {
    buckets: RecentMap<Bucket>,
    /// The keys with requests since the last report. Some may be evicted.
    used: Vec<u64>,
}

#[derive(Debug, Default)]
struct Bucket {
    /// When all its requests are paid for, in nanoseconds of the gateway's clock.
    paid_at: u64,
    /// The cost of the requests since the last report.
    unreported_ns: u64,
    is_listed: bool,
}

impl RateLimit {
    pub(crate) fn new(spec: &model::policy::RateLimit, route: &str) -> Self {
        let cost_ns = (spec.every.0.saturating_mul(1_000_000) / u64::from(spec.requests.max(1))).max(1);
        let burst_ns = cost_ns.saturating_mul(spec.burst.unwrap_or(spec.requests).into());
        // Another limit starts anew: the debt under a strict one would outlast it.
        let seed = client_value::digest(&cost_ns.to_le_bytes(), b'r', route.as_bytes()).to_le_bytes();
        Self { by: spec.by.parse().unwrap_or(RequestValue::Ip), seed, cost_ns, burst_ns }
    }

    /// Whether it can only be checked after `auth`.
    pub(crate) fn needs_caller(&self) -> bool {
        self.by == RequestValue::Caller
    }

    /// The bucket of the client of `request`.
    pub(crate) fn key<B>(&self, request: &Request<B>, client: IpAddr) -> u64 {
        client_value::hash(&self.seed, &self.by, request, client).unwrap_or_else(|| client_value::hash_address(&self.seed, client))
    }
}

impl Default for RateLimiter {
    fn default() -> Self {
        let shard = |_| Mutex::new(Shard { buckets: RecentMap::new(RATE_KEYS_MAX / SHARDS / 2), used: Vec::new() });
        Self { shards: std::array::from_fn(shard), used: Notify::new() }
    }
}

impl RateLimiter {
    /// Admits one request at `now`, or says how long its client has to wait.
    pub(crate) fn admit(&self, limit: &RateLimit, key: u64, now: u64) -> Result<(), Duration> {
        let Shard { buckets, used } = &mut *self.shard(key);
        let bucket = buckets.entry(key);
        // A refused client is reported too, because the answer has its level.
        if !bucket.is_listed && used.len() < RATE_KEYS_MAX / SHARDS {
            bucket.is_listed = true;
            used.push(key);
            if used.len() == 1 {
                self.used.notify_one();
            }
        }
        let paid_at = bucket.paid_at.max(now).saturating_add(limit.cost_ns);
        match (paid_at - now).saturating_sub(limit.burst_ns) {
            0 => {
                (bucket.paid_at, bucket.unreported_ns) = (paid_at, bucket.unreported_ns.saturating_add(limit.cost_ns));
                Ok(())
            }
            wait => Err(Duration::from_nanos(wait)),
        }
    }

    /// What was spent since the last call, for the `count_max` keys that owe most. The others are reported after their next request.
    pub(crate) fn take_spent(&self, count_max: usize) -> Vec<(u64, u64)> {
        let mut listed = Vec::new();
        for shard in &self.shards {
            let Shard { buckets, used } = &mut *shard.lock();
            for key in used.drain(..) {
                if let Some(bucket) = buckets.get_mut(key).filter(|bucket| bucket.is_listed) {
                    bucket.is_listed = false;
                    listed.push((std::cmp::Reverse(bucket.paid_at), key));
                }
            }
        }
        if listed.len() > count_max {
            listed.select_nth_unstable(count_max);
            listed.truncate(count_max);
        }
        let spent = |(_, key)| Some((key, std::mem::take(&mut self.shard(key).buckets.get_mut(key)?.unreported_ns)));
        listed.into_iter().filter_map(spent).collect()
    }

    /// Takes what a key owes at all gateways together, as of its last report. A new leader knows less than this gateway.
    pub(crate) fn set_level(&self, key: u64, level_ns: u64, now: u64) {
        if let Some(bucket) = self.shard(key).buckets.get_mut(key).filter(|_| level_ns > 0) {
            bucket.paid_at = bucket.paid_at.max(now.saturating_add(level_ns).saturating_add(bucket.unreported_ns));
        }
    }

    /// The clients that it knows, and the bytes that they take.
    pub(crate) fn usage(&self) -> (usize, usize) {
        let shards = self.shards.iter().map(|shard| shard.lock());
        let each = shards.map(|shard| (shard.buckets.count(), shard.buckets.bytes() + shard.used.capacity() * size_of::<u64>()));
        each.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    fn shard(&self, key: u64) -> MutexGuard<'_, Shard> {
        self.shards[key as usize % SHARDS].lock()
    }
}

#[cfg(test)]
mod tests {
    use model::quantity::Millis;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn limit(requests: u32, every_ms: u64, burst: Option<u32>) -> RateLimit {
        RateLimit::new(&model::policy::RateLimit { requests, every: Millis(every_ms), burst, by: "ip".to_owned() }, "route")
    }

    #[test]
    fn admits_a_burst_and_then_the_rate() {
        let (limiter, limit) = (RateLimiter::default(), limit(10, 60_000, Some(3)));
        let admitted = |key: u64, second: u64| (0..100).filter(|_| limiter.admit(&limit, key, second * SECOND).is_ok()).count();
        assert_eq!([admitted(1, 0), admitted(1, 5), admitted(1, 6), admitted(2, 6), admitted(1, 600)], [3, 0, 1, 3, 3]);
        assert_eq!(limiter.admit(&limit, 1, 602 * SECOND), Err(Duration::from_secs(4)));
    }

    #[test]
    fn reports_each_request_once_and_obeys_the_level_of_the_cluster() {
        let (limiter, limit) = (RateLimiter::default(), limit(10, 1_000, None));
        (0..4).for_each(|_| limiter.admit(&limit, 7, 0).expect("within the burst"));
        assert_eq!((limiter.take_spent(10), limiter.take_spent(10)), (vec![(7, 4 * SECOND / 10)], vec![]));
        limiter.set_level(7, 2 * SECOND, 0);
        limiter.set_level(7, 1, 0);
        assert_eq!(limiter.admit(&limit, 7, SECOND), Err(Duration::from_millis(100)));
        assert_eq!(limiter.take_spent(10), [(7, 0)]);
    }

    #[test]
    fn a_million_clients_stay_within_the_memory_and_free_no_abuser() {
        let (limiter, limit) = (RateLimiter::default(), limit(5, 3_600_000, None));
        let mut admitted = 0;
        for client in 1..=1_000_000_u64 {
            limiter.admit(&limit, client.wrapping_mul(0x9e37_79b9_7f4a_7c15), 0).expect("its first request");
            admitted += usize::from(client % 100 == 0 && limiter.admit(&limit, 0, 0).is_ok());
        }
        let (keys, bytes) = limiter.usage();
        assert!(admitted == 5 && keys <= RATE_KEYS_MAX && bytes < 8 << 20, "{admitted} admitted, {keys} keys in {bytes} bytes");
        assert_eq!(limiter.take_spent(1).first().map(|(key, _)| *key), Some(0), "who owes most is reported first");
    }
}
