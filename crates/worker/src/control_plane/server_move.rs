//! Moves the worker from a working server to another one, so that workers spread and use the nearest. Asks the other server
//! first: a move to one that is down or unreachable would come back.

use std::time::Duration;

use api::node::{RemoteWorkers, WORKERS_PATH};
use api::pace::Pace;
use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use http_body_util::{BodyExt, Full, Limited};
use tokio::time::{Instant, sleep, timeout};
use transport::{Channel, Dialer};

use crate::{
    control_plane::{
        connection::send_over,
        servers::{Server, Servers},
    },
    limits::{FAR_SERVER_SEARCH_EVERY, NEAR_SERVER_SEARCH_EVERY},
};

/// The answer is one number.
const ANSWER_BYTES_MAX: usize = 4096;

/// Moves to the server of the same region with the fewest workers, if it has fewer than `limit`.
pub async fn move_below(limit: u32, servers: &Servers, dialer: &Dialer) {
    let Ok(current) = servers.connection() else { return };
    let regions = servers.regions();
    let is_neighbor =
        |server: &Server| server.address != current.server.address && regions.region(server) == regions.region(&current.server);
    let others = servers.listed().into_iter().filter(is_neighbor);
    let answers = join_all(others.map(|server| async move {
        let workers = timeout(Pace::Normal.server_silence_max(), workers_of(&server, dialer)).await.ok().flatten();
        (server, workers)
    }));
    if let Some(server) = emptiest(answers.await, limit)
        && servers.replace(&current, server.clone())
    {
        tracing::info!(from = current.server.address, to = server.address, "moved to another server to spread the workers");
    }
}

/// Returns to a server of this region whenever one takes workers, and without one follows the nearest. Runs until the worker ends.
pub async fn follow_nearest(servers: &Servers, dialer: impl Fn() -> Dialer) {
    let mut compared: Option<(String, Instant)> = None;
    loop {
        sleep(NEAR_SERVER_SEARCH_EVERY).await;
        let regions = servers.regions();
        let Some(current) = servers.connection().ok().filter(|current| !regions.are_equal() && !regions.is_near(&current.server)) else {
            continue;
        };
        let compares_all =
            compared.as_ref().is_none_or(|(address, at)| *address != current.server.address || at.elapsed() >= FAR_SERVER_SEARCH_EVERY);
        if compares_all {
            compared = Some((current.server.address.clone(), Instant::now()));
        }
        let dialer = &dialer();
        let asked = servers.listed().into_iter().filter(|server| compares_all || regions.is_near(server)).map(|server| async move {
            let begin = Instant::now();
            timeout(Pace::Normal.server_silence_max(), workers_of(&server, dialer)).await.ok()??;
            Some((server, begin.elapsed()))
        });
        let answers: Vec<(Server, Duration)> = join_all(asked).await.into_iter().flatten().collect();
        let own = answers.iter().find(|(server, _)| server.address == current.server.address).map(|(_, took)| *took);
        let near = answers.iter().find(|(server, _)| regions.is_near(server));
        let elsewhere = answers.iter().filter(|(server, _)| regions.region(server) != regions.region(&current.server));
        let nearer = elsewhere.min_by_key(|(_, took)| *took).filter(|(_, took)| own.is_some_and(|own| is_clearly_nearer(*took, own)));
        if let Some((server, _)) = near.or(nearer)
            && servers.replace(&current, server.clone())
        {
            tracing::info!(from = current.server.address, to = server.address, "moved to a nearer server");
        }
    }
}

/// A question takes a handshake and about four round trips, so 40 ms are 10 ms of distance. Less may be a busy moment.
fn is_clearly_nearer(took: Duration, own: Duration) -> bool {
    took + Duration::from_millis(40).max(own / 8) < own
}

/// None if the server takes no workers now.
async fn workers_of(server: &Server, dialer: &Dialer) -> Option<u32> {
    let channel = Channel::new(server.channel_config(dialer.clone()));
    let request = Request::get(WORKERS_PATH).body(Full::new(Bytes::new())).expect("a constant path is one");
    let response = send_over(&channel, request).await.ok().filter(|response| response.status().is_success())?;
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await.ok()?.to_bytes();
    serde_json::from_slice::<RemoteWorkers>(&body).ok().map(|workers| workers.connected)
}

fn emptiest<S>(answers: Vec<(S, Option<u32>)>, limit: u32) -> Option<S> {
    let fitting = answers.into_iter().filter_map(|(server, workers)| Some((server, workers.filter(|workers| *workers < limit)?)));
    fitting.min_by_key(|(_, workers)| *workers).map(|(server, _)| server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_to_the_emptiest_server_that_answers_and_has_room() {
        assert_eq!(emptiest(vec![("a", Some(9)), ("b", Some(2)), ("c", None)], 14), Some("b"));
        assert_eq!(emptiest(vec![("a", Some(14)), ("b", None)], 14), None);
    }
}
