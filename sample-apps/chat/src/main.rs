//! hello plus WebSockets: a chat whose rooms are channels. The gateway holds the sockets, and each event is one request.
//!
//! `/ws?room=R&name=N` joins a room, which gets each text as `N: TEXT`. With `&echo=1` a message returns to its sender alone, unchanged.
//! `POST /rooms/R` sends its body to the room as it is.

use wstd::http::{Body, Client, Error, Method, Request, Response};

const TEXT: &str = "text/plain; charset=utf-8";

#[wstd::http_server]
async fn main(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    // Only the gateway can set this header.
    match header(&request, "x-shoal-event") {
        "open" => return open(&request),
        "message" => return message(request).await,
        "close" => return Ok(Response::new(Body::empty())),
        _ => {}
    }
    let path = request.uri().path().to_owned();
    match (request.method(), path.strip_prefix("/rooms/")) {
        (&Method::POST, Some(room)) if is_room(room) => broadcast(room, request.body_mut().contents().await?.to_vec()).await,
        (&Method::GET, _) if path == "/" => answer(200, "text/html; charset=utf-8", include_str!("index.html")),
        _ => answer(404, TEXT, "there are GET /, POST /rooms/ROOM and the WebSocket /ws?room=ROOM&name=NAME\n"),
    }
}

/// A 2xx accepts the socket. The state is a header, so the name is percent-encoded.
fn open(request: &Request<Body>) -> Result<Response<Body>, Error> {
    let query = request.uri().query().unwrap_or_default();
    let (room, name) = (field(query, "room").unwrap_or("lobby".into()), field(query, "name").unwrap_or("anonymous".into()));
    if !is_room(&room) || name.chars().count() > 40 {
        return answer(400, TEXT, "a room has 1 to 40 letters, digits, - and _, and a name at most 40 characters\n");
    }
    let state = form_urlencoded::Serializer::new(String::new()).append_pair("room", &room).append_pair("name", &name).finish();
    Ok(Response::builder().header("websocket-subscribe", format!("room/{room}")).header("websocket-state", state).body(Body::empty())?)
}

/// The body of the response is a message for the sender. Every event has the URL of the handshake.
async fn message(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    let (kind, state) = (header(&request, "content-type").to_owned(), header(&request, "x-shoal-state").to_owned());
    if field(request.uri().query().unwrap_or_default(), "echo").is_some_and(|echo| echo == "1") {
        return answer(200, &kind, request.body_mut().contents().await?.to_vec());
    }
    if !kind.starts_with("text/") {
        return Ok(Response::builder().header("websocket-close", "1003 this chat takes only text").body(Body::empty())?);
    }
    let [room, name] = ["room", "name"].map(|key| field(&state, key).unwrap_or_default());
    broadcast(&room, format!("{name}: {}", request.body_mut().str_contents().await?)).await
}

/// The prefix keeps rooms apart from the ids of connections, which are channels too.
async fn broadcast(room: &str, text: impl Into<Body>) -> Result<Response<Body>, Error> {
    let request = Request::post(format!("http://shoal.internal/channels/room/{room}")).header("content-type", TEXT).body(text.into())?;
    Ok(Response::builder().status(Client::new().send(request).await?.status()).body(Body::empty())?)
}

fn is_room(room: &str) -> bool {
    (1..=40).contains(&room.len()) && room.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn field(form: &str, name: &str) -> Option<String> {
    form_urlencoded::parse(form.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn header<'a>(request: &'a Request<Body>, name: &str) -> &'a str {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn answer(status: u16, kind: &str, body: impl Into<Body>) -> Result<Response<Body>, Error> {
    Ok(Response::builder().status(status).header("content-type", kind).body(body.into())?)
}
