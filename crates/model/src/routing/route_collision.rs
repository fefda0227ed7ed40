//! Defines when two routes collide.
//!
//! A gateway prefers the exact host to the wildcard, the longer path to the shorter, the exact path to the prefix, and
//! more header matches to fewer. Two routes collide when some request matches both and none of these rules decides:
//! - their hosts are equal (`*.example.com` and `a.example.com` are not),
//! - both paths are exact or both are prefixes, and they are equal; `/v1/` and `/v1` are the same prefix,
//! - they share a method: one of them has every method, or a method is in both lists,
//! - their header matches are equal.
//!
//! Routes of one component never collide, because the same component answers.

use crate::frozen::RouteKeyV1;

/// Marks the last revision of a renamed app, which frees its routes for the new app.
pub const HANDOVER_ANNOTATION: &str = "shoal.dev/route-handover";

/// Whether two routes collide. The replicated state depends on the result; see docs/contributing/apply.md before changing it.
pub fn collide(left: &RouteKeyV1, right: &RouteKeyV1) -> bool {
    left.host == right.host
        && left.exact == right.exact
        && path_of(left) == path_of(right)
        && methods_overlap(&left.methods, &right.methods)
        && left.headers == right.headers
}

/// The path in the form in which routes are compared.
pub fn path_of(route: &RouteKeyV1) -> &str {
    if route.exact { &route.path } else { route.path.trim_end_matches('/') }
}

fn methods_overlap(left: &[String], right: &[String]) -> bool {
    left.is_empty() || right.is_empty() || left.iter().any(|method| right.contains(method))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `host path [= for exact] [GET,POST] [x:1]`
    fn route(text: &str) -> RouteKeyV1 {
        let mut words = text.split(' ');
        let host = words.next().unwrap_or_default();
        let path = words.next().unwrap_or_default();
        let mut key = RouteKeyV1 { host: host.into(), path: path.into(), exact: false, methods: vec![], headers: vec![] };
        for word in words {
            match word.split_once(':') {
                _ if word == "=" => key.exact = true,
                Some((name, value)) => key.headers.push((name.into(), value.into())),
                None => key.methods = word.split(',').map(str::to_owned).collect(),
            }
        }
        key
    }

    #[test]
    fn routes_collide_when_host_path_method_and_headers_match() {
        let check = |left: &str, right: &str, expected: bool| {
            assert_eq!(collide(&route(left), &route(right)), expected, "{left} and {right}");
            assert_eq!(collide(&route(right), &route(left)), expected, "{right} and {left}");
        };
        check("a.test /", "a.test /", true);
        check("a.test /", "b.test /", false);
        check("*.a.test /", "x.a.test /", false);
        check("a.test /v1", "a.test /v1/", true);
        check("a.test /v1", "a.test /v10", false);
        check("a.test /v1 =", "a.test /v1", false);
        check("a.test /v1 =", "a.test /v1/ =", false);
        check("a.test / GET", "a.test / POST", false);
        check("a.test / GET", "a.test / GET,POST", true);
        check("a.test / GET", "a.test /", true);
        check("a.test / x:1", "a.test /", false);
        check("a.test / x:1", "a.test / x:2", false);
        check("a.test / x:1", "a.test / x:1", true);
    }
}
