//! `keyvalue` for the asynchronous interfaces of Spin.

use wasip3::{
    http::types::{ErrorCode, Fields, Request, Response},
    wit_bindgen::spawn_local,
    wit_future, wit_stream,
};

mod bindings {
    wit_bindgen::generate!({ world: "keyvalue", generate_all });
}

use bindings::{
    spin::{key_value::key_value::Store, variables::variables},
    wasi::keyvalue,
};

struct KeyValue;

impl wasip3::exports::http::handler::Guest for KeyValue {
    async fn handle(_: Request) -> Result<Response, ErrorCode> {
        let text = use_store().await.unwrap_or_else(|error| format!("error: {error}"));
        let (mut body, contents) = wit_stream::new();
        let (trailers, no_trailers) = wit_future::new(|| Ok(None));
        drop(trailers);
        let (response, _) = Response::new(Fields::new(), Some(contents), no_trailers);
        spawn_local(async move { drop(body.write_all(text.into_bytes()).await) });
        Ok(response)
    }
}

async fn use_store() -> Result<String, Box<dyn std::error::Error>> {
    let store = Store::open("default".to_owned()).await?;
    let key = || "greeting".to_owned();
    store.set(key(), variables::get(key()).await?.into_bytes()).await?;
    let greeting = String::from_utf8(store.get(key()).await?.unwrap_or_default())?;
    let (keys, listed) = store.get_keys().await;
    let keys = keys.collect().await;
    listed.await?;
    let pairs = keyvalue::batch::get_many(&keyvalue::store::open("default")?, &[key(), "other".to_owned()])?;
    let found: Vec<bool> = pairs.iter().map(|(_, value)| value.is_some()).collect();
    store.delete(key()).await?;
    Ok(format!("{greeting}, keys {keys:?}, found {found:?}, exists {}", store.exists(key()).await?))
}

wasip3::http::service::export!(KeyValue);
