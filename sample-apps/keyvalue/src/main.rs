//! Uses the bucket `default` through each blocking key-value interface, `/draft`, `/draft2` and `/spin`, and responds with what it saw.

use wstd::http::{Body, Error, Request, Response};

mod bindings {
    wit_bindgen::generate!({ world: "keyvalue", generate_all });
}

use bindings::{
    fermyon::spin::{key_value, variables},
    wasi::{config, keyvalue0_2_0_draft as draft, keyvalue0_2_0_draft2 as draft2},
};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let label = request.uri().query().unwrap_or("default");
    let outcome = match request.uri().path() {
        "/draft" => with_draft(label),
        "/draft2" => with_draft2(label),
        "/large" => with_large_values(label),
        _ => with_spin(label),
    };
    Ok(Response::new(outcome.unwrap_or_else(|error| format!("error: {error}")).into()))
}

fn text(value: Option<Vec<u8>>) -> String {
    value.map_or_else(|| "none".to_owned(), |value| String::from_utf8_lossy(&value).into_owned())
}

/// Writes more keys than one request and one page hold.
fn with_draft(label: &str) -> Result<String, Error> {
    let bucket = draft::store::open(label)?;
    let keys: Vec<String> = (0..1_500).map(|number| format!("many/{number}")).collect();
    draft::batch::set_many(&bucket, &keys.iter().map(|key| (key.clone(), b"x".to_vec())).collect::<Vec<_>>())?;
    let mut page = bucket.list_keys(None)?;
    let mut listed = page.keys;
    while page.cursor.is_some() {
        page = bucket.list_keys(page.cursor)?;
        listed.extend(page.keys);
    }
    let listed = listed.iter().filter(|key| key.starts_with("many/")).count();
    draft::batch::delete_many(&bucket, &keys[1..])?;
    let found: Vec<bool> = draft::batch::get_many(&bucket, &keys[..2])?.iter().map(Option::is_some).collect();
    bucket.delete(&keys[0])?;
    Ok(format!("listed {listed}, found {found:?}, visits {}", draft::atomics::increment(&bucket, "visits", 1)?))
}

fn with_draft2(label: &str) -> Result<String, Error> {
    let bucket = draft2::store::open(label)?;
    bucket.set("user:ü", b"first")?;
    let cas = draft2::atomics::Cas::new(&bucket, "user:ü")?;
    bucket.set("user:ü", b"second")?;
    let Err(draft2::atomics::CasError::CasFailed(cas)) = draft2::atomics::swap(cas, b"lost") else { return Ok("the swap won".to_owned()) };
    let current = text(cas.current()?);
    let swapped = draft2::atomics::swap(cas, b"third").is_ok();
    let last = text(draft2::batch::get_many(&bucket, &["user:ü".to_owned()])?.remove(0).map(|(_, value)| value));
    let visits = draft2::atomics::increment(&bucket, "visits", 1)?;
    Ok(format!("{current}, swapped {swapped}, {last}, visits {visits}, keys {:?}", bucket.list_keys(None)?.keys))
}

fn with_spin(label: &str) -> Result<String, Error> {
    let store = key_value::Store::open(label)?;
    store.set("greeting", variables::get("greeting")?.as_bytes())?;
    let greeting = text(store.get("greeting")?);
    store.delete("greeting")?;
    let undefined = matches!(variables::get("other"), Err(variables::Error::Undefined(_)));
    let same = config::store::get("greeting")?.as_deref() == Some(&greeting);
    Ok(format!("{greeting}, in config {same}, undefined {undefined}, exists {}, keys {:?}", store.exists("greeting")?, store.get_keys()?))
}

fn with_large_values(label: &str) -> Result<String, Error> {
    let store = key_value::Store::open(label)?;
    store.set("large", &vec![7; 1 << 20])?;
    let bytes = store.get("large")?.unwrap_or_default().len();
    store.delete("large")?;
    Ok(format!("{bytes} bytes, one more is refused: {}", store.set("large", &vec![7; bytes + 1]).is_err()))
}
