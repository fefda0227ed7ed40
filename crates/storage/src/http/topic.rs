//! The HTTP form of a link to a Queue: `POST http://NAME.internal/TOPIC` publishes, `GET` tells how far behind the consumers are.

use bytes::Bytes;
use http::{Response, StatusCode};
use model::quantity::Millis;
use serde_json::json;

use super::{DataRequest, Parameters, clip, error_response, invalid, json_response, method_not_allowed};
use crate::{
    error::StoreError,
    queue::{NewMessage, Topics},
};

/// Answers `request` from `topics`. Errors become responses.
pub async fn serve(topics: &dyn Topics, request: DataRequest<'_>) -> Response<Bytes> {
    dispatch(topics, request).await.unwrap_or_else(|error| error_response(&error))
}

async fn dispatch(topics: &dyn Topics, request: DataRequest<'_>) -> Result<Response<Bytes>, StoreError> {
    let topic = request.path.trim_end_matches('/').parse();
    let topic = topic.map_err(|_| invalid(format!("`/{}` is not the path of a topic: write /TOPIC", clip(request.path))))?;
    match request.method.as_str() {
        "POST" => {
            let (id, duplicate) = topics.publish(topic, message(request)?).await?;
            Ok(json_response(StatusCode::ACCEPTED, &json!({"id": id, "duplicate": duplicate})))
        }
        "GET" => {
            Parameters::parse(request.query, &[])?;
            let stats = topics.stats(topic).await?;
            let lag = stats.consumers.values().map(|consumer| consumer.lag).max().unwrap_or(stats.messages);
            let answer = json!({"published": stats.counters.published, "messages": stats.messages, "bytes": stats.bytes, "lag": lag});
            Ok(json_response(StatusCode::OK, &answer))
        }
        other => Ok(method_not_allowed("topic", other, "GET, POST")),
    }
}

fn message(request: DataRequest<'_>) -> Result<NewMessage, StoreError> {
    let delay: Option<Millis> = Parameters::parse(request.query, &["delay"])?.parsed("delay", "a duration like 30s")?;
    let sent = request.headers.iter().map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()));
    let mut headers = NewMessage::stored_headers(sent);
    headers.retain(|(name, _)| NewMessage::keeps_header(name));
    // An empty key would make all messages of a careless publisher the same.
    let key = request.headers.get("idempotency-key").filter(|key| !key.is_empty()).map(|key| NewMessage::hash_key(key.as_bytes()));
    Ok(NewMessage { headers, body: request.body, delay_ms: delay.map_or(0, |delay| delay.0), key })
}
