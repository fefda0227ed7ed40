//! The head of a request as a listening program reads it. The gateway has already removed hop-by-hop and forged headers.

use http::{
    HeaderValue, Method, Request, Uri, Version,
    header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, TRANSFER_ENCODING, UPGRADE, USER_AGENT},
    uri::{Authority, PathAndQuery, Scheme},
};
use http_body::Body;
use model::upstream::Protocol;

/// Turns the wake request into the request of a start check. Any response shows that the program speaks `protocol`.
pub(crate) fn make_probe<B>(request: &mut Request<B>, protocol: Protocol) {
    *request.method_mut() = Method::OPTIONS;
    *request.uri_mut() = Uri::from_static(if protocol == Protocol::Http1 { "*" } else { "/" });
    request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("shoal-start-check"));
    if protocol == Protocol::Http2 {
        // grpc-go resets any other request instead of answering it.
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    }
}

/// # Errors
/// The request has no valid host.
pub(crate) fn prepare<B: Body>(request: &mut Request<B>, protocol: Protocol, is_websocket: bool) -> http::Result<()> {
    let (is_empty, has_length) = (request.body().is_end_stream(), request.body().size_hint().exact().is_some());
    let uri = std::mem::take(request.uri_mut()).into_parts();
    let path = uri.path_and_query.unwrap_or_else(|| PathAndQuery::from_static("/"));
    let headers = request.headers_mut();
    // The gateway answers it when the upload is first read.
    headers.remove(EXPECT);
    match headers.get_mut(CONTENT_LENGTH) {
        // With a wrong length, the program would read the next request as this body.
        Some(length) if is_empty => *length = HeaderValue::from_static("0"),
        // hyper would drop such a body of a GET.
        None if !is_empty && !has_length && protocol == Protocol::Http1 => {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        _ => {}
    }
    if is_websocket {
        headers.extend([(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, HeaderValue::from_static("websocket"))]);
    } else if !is_empty && protocol == Protocol::Http1 {
        // A simple server reads a body that its handler has ignored as the next request, which no policy has seen.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    (*request.uri_mut(), *request.version_mut()) = match protocol {
        Protocol::Http1 => {
            if let Some(authority) = uri.authority {
                headers.insert(HOST, HeaderValue::from_str(authority.as_str())?);
            }
            (path.into(), Version::HTTP_11)
        }
        Protocol::Http2 => {
            let host = headers.remove(HOST);
            let authority = uri.authority.map_or_else(|| Authority::try_from(host.as_ref().map_or(&[][..], HeaderValue::as_bytes)), Ok)?;
            (Uri::builder().scheme(Scheme::HTTP).authority(authority).path_and_query(path).build()?, Version::HTTP_2)
        }
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{Empty, Full};

    use super::*;

    #[test]
    fn nothing_follows_a_body_on_its_connection() {
        for (body, protocol, closes) in [("a", Protocol::Http1, true), ("", Protocol::Http1, false), ("a", Protocol::Http2, false)] {
            let mut request = Request::post("http://shop.test/").body(Full::new(Bytes::from(body))).unwrap();
            prepare(&mut request, protocol, false).unwrap();
            assert_eq!(request.headers().get(CONNECTION).is_some_and(|value| value == "close"), closes, "{body} {protocol:?}");
        }
    }

    #[test]
    fn the_host_goes_where_the_protocol_has_it() {
        for (uri, protocol, expected_uri, expected_host) in [
            ("/a?b", Protocol::Http1, "/a?b", Some("own.test")),
            ("https://shop.test/a", Protocol::Http1, "/a", Some("shop.test")),
            ("/a?b", Protocol::Http2, "http://own.test/a?b", None),
            ("https://shop.test", Protocol::Http2, "http://shop.test/", None),
        ] {
            let mut request = Request::post(uri).header(HOST, "own.test").header(CONTENT_LENGTH, 5).body(Empty::<Bytes>::new()).unwrap();
            prepare(&mut request, protocol, false).unwrap();
            let host = request.headers().get(HOST).map(|host| host.to_str().unwrap());
            assert_eq!((request.uri().to_string().as_str(), host), (expected_uri, expected_host));
            assert_eq!(request.headers()[CONTENT_LENGTH], "0");
        }
    }
}
