//! The OpenAPI document, generated from the operations and the schemas of the wire types.

use http::Method;
use serde_json::{Map, Value, json};
use utoipa::{
    ToSchema,
    openapi::{RefOr, Schema},
};

use crate::{peer::IDEMPOTENCY_HEADER, v1};

/// A wire type: its name, its schema and the schemas it references.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    name: fn() -> String,
    schema: fn() -> RefOr<Schema>,
    others: fn(&mut Vec<(String, RefOr<Schema>)>),
}

/// The shape of `T`.
pub fn shape<T: ToSchema>() -> Shape {
    Shape { name: || T::name().into_owned(), schema: T::schema, others: T::schemas }
}

/// The content of a body.
#[derive(Debug, Clone, Copy)]
pub enum Content {
    /// No body.
    Nothing,
    /// One JSON value.
    Json(Shape),
    /// A [`v1::List`] of these.
    List(Shape),
    /// JSON values, one per line.
    Lines(Shape),
    /// JSON values as server-sent events.
    Events(Shape),
    /// The bytes of an artifact.
    Bytes,
    /// Bytes that are few enough for the deadline of a request.
    Value,
    /// Plain text.
    Text,
}

/// An operation of the API.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The HTTP method.
    pub method: Method,
    /// The path with `{names}`.
    pub path: &'static str,
    /// A one-line summary.
    pub summary: &'static str,
    /// The lowest role that may call it. `None` if it needs no authentication.
    pub role: Option<v1::ApiRole>,
    /// Whether the `consistency` parameter applies, so that the response may be stale.
    pub has_read_mode: bool,
    /// The query parameters.
    pub query: Option<Shape>,
    /// The request body.
    pub request: Content,
    /// The response body.
    pub answer: Content,
}

/// The OpenAPI document.
pub fn document(operations: &[Operation]) -> Value {
    let mut schemas = Map::new();
    let error = Content::Json(shape::<v1::ErrorBody>());
    let mut paths = Map::new();
    for asked in operations {
        let mut described = json!({"summary": asked.summary, "operationId": operation_id(asked), "parameters": parameters(asked)});
        if let Some(shape) = asked.query {
            // The fields become parameters. Only the referenced schemas are added.
            let mut all = Vec::new();
            (shape.others)(&mut all);
            put(all, &mut schemas);
        }
        if let Some(content) = content(&asked.request, &mut schemas) {
            described["requestBody"] = json!({"required": true, "content": content});
        }
        let mut answer = json!({"description": "Done."});
        if asked.has_read_mode {
            answer["headers"] = [v1::STALE_HEADER, v1::SILENCE_HEADER].into_iter().map(|name| (name, refer_to("headers", name))).collect();
        }
        if let Some(content) = content(&asked.answer, &mut schemas) {
            answer["content"] = content;
        }
        let refused = json!({"description": "The error.", "content": content(&error, &mut schemas)});
        described["responses"] = json!({"2XX": answer, "default": refused});
        described["security"] = asked.role.iter().map(|role| json!({"token": [role]})).collect();
        let path = paths.entry(asked.path.replace("{*", "{")).or_insert_with(|| json!({}));
        path[asked.method.as_str().to_lowercase()] = described;
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Shoal", "version": env!("CARGO_PKG_VERSION"), "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"}},
        "paths": paths,
        "security": [{"token": []}],
        "components": {"schemas": schemas, "parameters": common_parameters(), "headers": common_headers(), "securitySchemes": {"token": token()}},
    })
}

fn refer_to(kind: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{kind}/{name}")})
}

/// Parameters of many operations.
fn common_parameters() -> Value {
    let parameter = |name: &str, place: &str, schema: Value, description: &str| json!({"name": name, "in": place, "required": false, "schema": schema, "description": description});
    let consistency = "The read consistency. `current`: linearizable. `known`: linearizable if a leader \
                       answers within 2 s, else stale. `stale`: the state of this server, without waiting.";
    let key = "A random key per change. A repeated change with the same key is applied once and returns the first result. Valid for two \
               minutes or more.";
    let event = "The id of the last received event. Replaces `after`.";
    json!({
        "consistency": parameter("consistency", "query", json!({"enum": ["current", "known", "stale"], "default": "current"}), consistency),
        IDEMPOTENCY_HEADER: parameter("Idempotency-Key", "header", json!({"type": "string", "minLength": 1, "maxLength": 120}), key),
        "last-event-id": parameter("Last-Event-ID", "header", json!({"type": "string"}), event),
    })
}

/// The security scheme.
fn token() -> Value {
    let description = "A token from `shoal token create`. The owner of a server needs none on its socket, `api.sock`.";
    json!({"type": "http", "scheme": "bearer", "description": description})
}

/// Headers of responses that may be stale.
fn common_headers() -> Value {
    let node = "The name of the answering server; only if the response may be stale.";
    let silence = "Milliseconds since that server had a leader.";
    json!({
        v1::STALE_HEADER: {"description": node, "schema": {"type": "string"}},
        v1::SILENCE_HEADER: {"description": silence, "schema": {"type": "integer", "minimum": 0}},
    })
}

fn operation_id(asked: &Operation) -> String {
    let path = asked.path.replace(['{', '*', '}'], "");
    let words = path.split(['/', '.']).filter(|word| !word.is_empty());
    words.fold(asked.method.as_str().to_lowercase(), |id, word| format!("{id}-{word}"))
}

fn content(content: &Content, schemas: &mut Map<String, Value>) -> Option<Value> {
    let (kind, schema) = match content {
        Content::Nothing => return None,
        Content::Json(shape) => ("application/json", refer(*shape, schemas)),
        Content::List(shape) => ("application/json", list(*shape, schemas)),
        Content::Lines(shape) => ("application/x-ndjson", refer(*shape, schemas)),
        Content::Events(shape) => ("text/event-stream", refer(*shape, schemas)),
        Content::Bytes | Content::Value => ("application/wasm", json!({"type": "string", "format": "binary"})),
        Content::Text => ("text/plain", json!({"type": "string"})),
    };
    Some(json!({kind: {"schema": schema}}))
}

/// Adds the schemas of the shape and returns a reference.
fn refer(shape: Shape, schemas: &mut Map<String, Value>) -> Value {
    let name = (shape.name)();
    let mut all = vec![(name.clone(), (shape.schema)())];
    (shape.others)(&mut all);
    put(all, schemas);
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn put(all: Vec<(String, RefOr<Schema>)>, schemas: &mut Map<String, Value>) {
    for (name, schema) in all {
        schemas.entry(name).or_insert_with(|| serde_json::to_value(schema).expect("a schema is JSON"));
    }
}

/// A reference to the list of the shape. utoipa uses one name for all instances of a generic type.
fn list(shape: Shape, schemas: &mut Map<String, Value>) -> Value {
    let name = format!("{}List", (shape.name)());
    let version = json!({"type": "integer", "minimum": 0, "description": "The log index of the list."});
    let next = json!({"type": "string", "description": "The value of `after` for the next page. Absent on the last page."});
    let total = json!({"type": "integer", "minimum": 0, "description": "The total number of items. Present on the first of several pages of nodes or instances."});
    let properties =
        json!({"resourceVersion": version, "total": total, "items": {"type": "array", "items": refer(shape, schemas)}, "next": next});
    let schema = json!({"type": "object", "required": ["resourceVersion", "items"], "properties": properties});
    schemas.entry(name.clone()).or_insert(schema);
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Path, query and common parameters.
fn parameters(asked: &Operation) -> Vec<Value> {
    let names = asked.path.split('/').filter_map(|part| part.strip_prefix('{')?.trim_start_matches('*').strip_suffix('}'));
    let mut parameters: Vec<_> =
        names.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}})).collect();
    let query = asked.query.map(|shape| serde_json::to_value((shape.schema)()).expect("a schema is JSON"));
    let fields = query.as_ref().and_then(|schema| schema["properties"].as_object());
    for (name, schema) in fields.into_iter().flatten() {
        let mut schema = schema.clone();
        let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
        parameters.push(json!({"name": name, "in": "query", "required": false, "description": description, "schema": schema}));
    }
    let common = [
        (asked.has_read_mode, "consistency"),
        (!asked.method.is_safe(), IDEMPOTENCY_HEADER),
        (matches!(asked.answer, Content::Events(_)), "last-event-id"),
    ];
    parameters.extend(common.into_iter().filter(|(takes, _)| *takes).map(|(_, name)| refer_to("parameters", name)));
    parameters
}
