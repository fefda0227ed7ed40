//! An API server for unit tests, which knows a few objects.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use api::client::Server;
use model::Code;
use serde_json::{Value, json};

use crate::{session::Session, terminal::Terminal};

/// A session whose server returns `object` for the path that ends with `suffix`, and E0402 for any other path.
pub(crate) fn session(suffix: &'static str, object: Value) -> Session {
    session_with(vec![(suffix, object)])
}

/// As [`session`], for several objects.
pub(crate) fn session_with(objects: Vec<(&'static str, Value)>) -> Session {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let server = Server::Http(listener.local_addr().expect("an address").to_string());
    thread::spawn(move || {
        let missing = json!({"error": {"code": Code::E0402.as_str(), "message": "the object does not exist"}});
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
            let known = objects.iter().find(|(suffix, _)| path.ends_with(suffix));
            let (status, body) = known.map_or(("404 Not Found", missing.to_string()), |(_, object)| ("200 OK", object.to_string()));
            let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).expect("the client reads the response");
        }
    });
    Session::with_server(Default::default(), Terminal::detect(true).into(), server)
}
