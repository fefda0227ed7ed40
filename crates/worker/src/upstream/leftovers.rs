//! Tests what an HTTP/1.1 server does with the part of a request body that its handler has not read.
//!
//! Most servers discard it. A simple server reads it as the next request, which has passed no `auth`, so it must be asked to close the
//! connection. Other servers must not be asked: they would cut an upload whose response ends early.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{
    Method, Request,
    header::{CONTENT_LENGTH, HOST},
};
use http_body::Frame;
use http_body_util::{BodyExt as _, Empty, StreamBody, combinators::BoxBody};
use hyper::client::conn::http1::{self, SendRequest};
use model::upstream::Protocol;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, timeout, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    headers,
    limits::{LEFTOVER_FAILURE_LIFE_MAX, LEFTOVER_RESULT_LIFE, LEFTOVER_TEST_MAX, LEFTOVER_WAIT},
    servers::{LeftoverTest, Server, Target},
};

type TestBody = BoxBody<Bytes, oneshot::error::RecvError>;

/// Whether `server` has recently shown that it discards leftovers.
pub async fn are_discarded_by(server: &Server) -> bool {
    let LeftoverTest { awaited_until, mut has_passed, .. } = current_test(server);
    timeout_at(awaited_until, has_passed.wait_for(|has_passed| *has_passed)).await.is_ok_and(|result| result.is_ok())
}

fn current_test(server: &Server) -> LeftoverTest {
    let (mut latest, now) = (server.leftover_test.lock(), Instant::now());
    let failed_life = latest.as_ref().filter(|test| !*test.has_passed.borrow()).map(|test| test.life_if_failed);
    latest.take_if(|test| now >= test.started_at + failed_life.unwrap_or(LEFTOVER_RESULT_LIFE));
    let start = || {
        let (result, has_passed) = watch::channel(false);
        let running = timeout(LEFTOVER_TEST_MAX, test(server.target.clone(), server.address));
        tokio::spawn(running.map(move |passed| result.send(passed == Ok(Some(())))));
        // A server that reads every body before it responds would otherwise delay an upload at each test.
        let awaited_until = if failed_life.is_some() { now } else { now + LEFTOVER_WAIT };
        let life_if_failed = failed_life.map_or(LEFTOVER_RESULT_LIFE, |life| (2 * life).min(LEFTOVER_FAILURE_LIFE_MAX));
        LeftoverTest { started_at: now, awaited_until, life_if_failed, has_passed }
    };
    latest.get_or_insert_with(start).clone()
}

/// Holds a body back until its request has been answered, which proves that no handler has read it. The body is a request to close the
/// connection. A server that takes it for a request therefore answers only one of the two requests that follow.
async fn test(target: Arc<Target>, address: IpAddr) -> Option<()> {
    let connector = &target.context.connector;
    let tcp = connector.connect(&target.url, address).await.ok()?;
    let own_address = tcp.local_addr().ok()?.ip();
    let io = connector.handshake(&target.url, tcp, Protocol::Http1).await.ok()?;
    let (mut sender, connection) = http1::Builder::new().title_case_headers(true).handshake(io).await.ok()?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = || Some(headers::check(&target, Method::OPTIONS, "/", own_address).ok()?.map(|_| empty_body()));

    let mut first = request()?;
    let leftover = [b"OPTIONS / HTTP/1.1\r\nHost: ", first.headers().get(HOST)?.as_bytes(), b"\r\nConnection: close\r\n\r\n"].concat();
    let (release, held) = oneshot::channel();
    first.headers_mut().insert(CONTENT_LENGTH, leftover.len().into());
    *first.body_mut() = BoxBody::new(StreamBody::new(stream::once(held).map(|data| data.map(Frame::data))));
    exchange(&mut sender, first).await?;
    release.send(leftover.into()).ok()?;
    exchange(&mut sender, request()?).await?;
    exchange(&mut sender, request()?).await
}

fn empty_body() -> TestBody {
    BoxBody::new(Empty::new().map_err(|never| match never {}))
}

async fn exchange(sender: &mut SendRequest<TestBody>, request: Request<TestBody>) -> Option<()> {
    sender.ready().await.ok()?;
    let mut body = sender.send_request(request).await.ok()?.into_body();
    while let Some(frame) = body.frame().await {
        frame.ok()?;
    }
    Some(())
}
