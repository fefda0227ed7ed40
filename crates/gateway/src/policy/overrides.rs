//! The ways in which the head of a request makes the server behind an upstream use another method. Pure.

use http::{Method, Request};
use percent_encoding::percent_decode_str;

use crate::refusal::BadRequest;

/// Limits the CPU time of one request. Clients send a single override.
const OVERRIDES_MAX: usize = 4;

const METHOD_HEADERS: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// The methods that the headers and the query of `request` name.
pub(super) fn methods<B>(request: &Request<B>) -> Result<Vec<Method>, BadRequest> {
    let headers = METHOD_HEADERS.into_iter().flat_map(|name| request.headers().get_all(name));
    let fields = request.uri().query().unwrap_or_default().split(['&', ';']).filter_map(|field| field.split_once('='));
    let fields = fields.filter(|(name, _)| is_method_field(&percent_decode_str(name).collect::<Vec<u8>>()));
    let values = fields.map(|(_, value)| percent_decode_str(value).decode_utf8_lossy());
    let mut methods = Vec::new();
    for value in values.chain(headers.map(|value| String::from_utf8_lossy(value.as_bytes()))) {
        // Ruby and Java turn `ſ` into `S`.
        methods.extend(value.to_uppercase().split([',', '+']).filter_map(|name| name.trim().parse::<Method>().ok()));
        if methods.len() > OVERRIDES_MAX {
            return Err(BadRequest::AmbiguousPath);
        }
    }
    Ok(methods)
}

/// Whether the decoded `name` of a field can be read as `_method`. PHP turns the dot into an underscore, and ends a name at a zero byte.
pub(super) fn is_method_field(name: &[u8]) -> bool {
    [b"_method", b".method"]
        .into_iter()
        .any(|field| name.iter().take_while(|byte| **byte != 0).filter(|byte| !is_ignored_in_name(**byte)).eq(field))
}

/// Rack 2 reads `[_method]` and ` _method` as `_method`.
pub(super) fn is_ignored_in_name(byte: u8) -> bool {
    matches!(byte, b'[' | b']' | b' ' | b'+')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_overrides_in_the_query_and_in_headers() {
        let request = Request::post("/?payment_method=card;%5Fmethod=po%C5%BFt").header("x-http-method", "put").body(()).unwrap();
        assert_eq!(methods(&request), Ok(vec![Method::POST, Method::PUT]));
    }
}
