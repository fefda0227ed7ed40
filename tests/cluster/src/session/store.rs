//! Calls on the keys of the test Store, with the same result types as calls on Configs.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};

use super::{CallError, Put, ReadResult, Session, WriteResult, interpret_read, interpret_write};
use crate::{history::VersionedValue, store::KEYS};

impl Session {
    /// Sets a key to the number in `put`, without padding.
    pub async fn put_key(&mut self, put: Put<'_>, timeout: Duration) -> WriteResult {
        let request = Request::put(format!("{KEYS}/{}", put.name));
        let request = match put.expect {
            None => request,
            Some(0) => request.header(header::IF_NONE_MATCH, "*"),
            Some(version) => request.header(header::IF_MATCH, format!("\"{version}\"")),
        };
        match self.send(request, Some(put.value.into()), put.key, timeout).await {
            Ok(response) => match (response.status(), version(&response)) {
                (StatusCode::CREATED | StatusCode::NO_CONTENT, Some(version)) => WriteResult::Committed(version),
                (StatusCode::PRECONDITION_FAILED, _) => WriteResult::Conflict,
                (status, _) => interpret_write(status, response.body()),
            },
            Err(CallError::NotSent(why)) => WriteResult::Refused(why),
            Err(CallError::Sent(why)) => WriteResult::Unknown(why),
        }
    }

    pub async fn read_key(&mut self, name: &str, timeout: Duration) -> ReadResult {
        match self.send(Request::get(format!("{KEYS}/{name}")), None, "", timeout).await {
            Ok(response) => match (response.status(), serde_json::from_slice(response.body()), version(&response)) {
                (StatusCode::OK, Ok(value), Some(version)) => ReadResult::Found(Some(VersionedValue { value, version })),
                (status, ..) => interpret_read(status, response.body()),
            },
            Err(CallError::NotSent(why) | CallError::Sent(why)) => ReadResult::Unavailable(why),
        }
    }

    /// All keys with their values. `timeout` applies to each page.
    pub async fn list_keys(&mut self, timeout: Duration) -> Option<Vec<(String, VersionedValue)>> {
        let mut keys = Vec::new();
        let mut cursor = String::new();
        loop {
            let page = self.get_json(&format!("{KEYS}?values=true&cursor={cursor}"), timeout).await?;
            for item in page["items"].as_array()? {
                let value = VersionedValue { value: item["value"].as_str()?.parse().ok()?, version: item["version"].as_u64()? };
                keys.push((item["key"].as_str()?.to_owned(), value));
            }
            let Some(next) = page["cursor"].as_str() else { return Some(keys) };
            next.clone_into(&mut cursor);
        }
    }
}

fn version(response: &Response<Bytes>) -> Option<u64> {
    response.headers().get(header::ETAG)?.to_str().ok()?.trim_matches('"').parse().ok()
}
