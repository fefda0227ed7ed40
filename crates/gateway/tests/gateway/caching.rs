//! Errors, previews and answers behind `auth` are stored by no shared cache through a default or a header of the route.

use gateway::Credentials;
use model::rollout::Split;
use serde_json::json;

use crate::policies::{policy, release, send, with_keys};

#[tokio::test]
async fn only_public_content_gets_the_caching_of_its_route() {
    let general = json!({"responseHeaders": {"cache-control": "public, max-age=9, s-maxage=9", "cdn-cache-control": "max-age=9"}});
    let (open, guarded, bare) =
        (policy(general.clone(), Credentials::Missing), with_keys(general, &["ada"]), with_keys(json!({}), &["ada"]));
    for (policy, headers, expected) in [
        (&open, "Status: 200", "public, max-age=9, s-maxage=9"),
        (&open, "Status: 302", ""),
        (&policy(json!({"responseHeaders": {"cache-control": "private"}}), Credentials::Missing), "Status: 302", "private"),
        (&open, "Status: 404", "no-store"),
        (&None, "Status: 404", "no-store"),
        (&open, "Status: 404\nSet-Cache-Control: max-age=1", "max-age=1"),
        (&open, "Shoal-Preview: token", "no-store"),
        // It gets the cookie of the release.
        (&open, "Accept: text/html", "private, max-age=9"),
        (&guarded, "X-Api-Key: guess", "no-store"),
        (&guarded, "X-Api-Key: ada-key\nSet-Cache-Control: public", "private, max-age=9"),
        (&bare, "X-Api-Key: ada-key", "private"),
        (&bare, "X-Api-Key: ada-key\nSet-Cache-Control: max-age=1, immutable", "private, max-age=1, immutable"),
        (&bare, "X-Api-Key: ada-key\nSet-Cache-Control: private=\"a\"\nSet-Cdn-Cache-Control: max-age=1", "private"),
        (&bare, "X-Api-Key: ada-key\nSet-Cache-Control: public", "public"),
    ] {
        let bench = release(Split::Weight(1), [(); 2].map(|()| (policy.clone(), "/script")));
        let cookie = if headers.contains("html") { "a=b" } else { "shoal-release=99" };
        let reply = send(&bench, &format!("GET /\nCookie: {cookie}\n{headers}")).await;
        assert_eq!(reply.header("cache-control").unwrap_or_default(), expected, "{headers}");
        assert_eq!(reply.header("cdn-cache-control").is_some(), expected.contains("s-maxage"), "{headers}");
    }
}
