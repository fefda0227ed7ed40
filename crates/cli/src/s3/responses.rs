//! Adapts the responses of S3 that `object_store` would treat as permanent failures.

use futures_util::future::BoxFuture;
use http::{StatusCode, header::CONTENT_LENGTH};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService},
    path::Path,
};

/// Wraps a connector, and each client of that connector.
#[derive(Debug)]
pub(super) struct Adapted<T>(pub(super) T);

impl<C: HttpConnector> HttpConnector for Adapted<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        self.0.connect(options).map(|client| HttpClient::new(Adapted(client)))
    }
}

impl HttpService for Adapted<HttpClient> {
    fn call<'this: 'call, 'call>(&'this self, request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
        Box::pin(async move {
            let is_listing = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "list-type=2"));
            let response = self.0.execute(request).await?;
            if !is_listing && response.status() != StatusCode::BAD_REQUEST {
                return Ok(response);
            }
            let (mut head, body) = response.into_parts();
            let body = body.bytes().await?;
            let document = String::from_utf8_lossy(&body);
            // S3 reports a stalled upload with status 400, and `object_store` decides about retries by the status.
            if document.contains("<Code>RequestTimeout</Code>") {
                head.status = StatusCode::REQUEST_TIMEOUT;
            }
            head.headers.remove(CONTENT_LENGTH);
            Ok(HttpResponse::from_parts(head, without_foreign_keys(&document).into()))
        })
    }
}

/// Removes folder markers from a listing, and the keys for which `object_store` would reject the whole page.
fn without_foreign_keys(listing: &str) -> String {
    let is_foreign = |entry: &str| {
        let key = entry.split_once("<Key>").and_then(|(_, rest)| rest.split_once("</Key>"));
        key.is_some_and(|(key, _)| has_escaped_control(key) || !Path::parse(key).is_ok_and(|path| path.as_ref() == key))
    };
    let parts = listing.split_inclusive("</Contents>").map(|part| match part.split_once("<Contents>") {
        Some((before, entry)) if is_foreign(entry) => before,
        _ => part,
    });
    parts.collect()
}

/// Whether XML text refers to a control character, as in `&#13;` or `&#xD;`.
fn has_escaped_control(text: &str) -> bool {
    text.split("&#").skip(1).filter_map(|rest| rest.split_once(';')).any(|(number, _)| {
        let code = number.strip_prefix('x').map_or_else(|| number.parse(), |digits| u8::from_str_radix(digits, 16));
        code.is_ok_and(|code| code.is_ascii_control())
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use antidote::Mutex;
    use futures_util::TryStreamExt as _;
    use object_store::{
        ObjectStore as _,
        aws::{AmazonS3, AmazonS3Builder},
        multipart::MultipartStore as _,
    };

    use super::*;

    /// Returns these responses in order, without a network.
    #[derive(Debug, Clone)]
    struct Script(Arc<Mutex<Vec<(u16, String)>>>);

    impl HttpConnector for Script {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(self.clone()))
        }
    }

    impl HttpService for Script {
        fn call<'this: 'call, 'call>(&'this self, _: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
            let (status, body) = self.0.lock().remove(0);
            Box::pin(async move { Ok(http::Response::builder().status(status).header("etag", "1").body(body.into()).unwrap()) })
        }
    }

    fn store(responses: Vec<(u16, String)>) -> AmazonS3 {
        let builder = AmazonS3Builder::new().with_endpoint("https://127.0.0.1").with_bucket_name("backups");
        let connector = Adapted(Script(Arc::new(Mutex::new(responses))));
        builder.with_access_key_id("id").with_secret_access_key("key").with_http_connector(connector).build().unwrap()
    }

    #[tokio::test]
    async fn a_part_is_sent_again_only_after_a_temporary_error() {
        for (code, is_retried) in [("RequestTimeout", true), ("ExpiredToken", false)] {
            let store = store(vec![(400, format!("<Error><Code>{code}</Code></Error>")), (200, String::new())]);
            let sent = store.put_part(&Path::from("a"), &"upload".to_owned(), 0, "part".into()).await;
            assert_eq!(sent.is_ok(), is_retried, "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_listing_skips_folders_and_keys_that_no_url_can_name() {
        let entry = |key| format!("<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>");
        let entries = ["p/", "p//other", "p/a", "p/../b", "p/Icon&#xD;", "p/it&#39;s", "p/old/"].map(entry).concat();
        let store = store(vec![(200, format!("<ListBucketResult>{entries}</ListBucketResult>"))]);
        let keys: Vec<_> = store.list(None).map_ok(|object| object.location.to_string()).try_collect().await.unwrap();
        assert_eq!(keys, ["p/a", "p/it's"]);
    }
}
