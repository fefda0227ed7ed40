//! Moves the worker from a working server to another one, so that workers spread. Asks the other server first: a move
//! to one that is down or unreachable would come back.

use api::node::{RemoteWorkers, WORKERS_PATH};
use api::pace::Pace;
use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use http_body_util::{BodyExt, Full, Limited};
use tokio::time::timeout;
use transport::{Channel, Dialer};

use crate::control_plane::{
    connection::send_over,
    servers::{Server, Servers},
};

/// The answer is one number.
const ANSWER_BYTES_MAX: usize = 4096;

/// Moves to the server with the fewest workers, if it has fewer than `limit`.
pub async fn move_below(limit: u32, servers: &Servers, dialer: &Dialer) {
    let Ok(current) = servers.connection() else { return };
    let others = servers.listed().into_iter().filter(|server| server.address != current.server.address);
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
