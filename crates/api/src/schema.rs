//! OpenAPI schemas of types from `model`. A test compares them with the serialized form.

use utoipa::openapi::{
    ArrayBuilder, ObjectBuilder, RefOr, Schema,
    schema::{SchemaType, Type},
};

/// [`model::problem::Problem`].
pub(crate) fn problem() -> RefOr<Schema> {
    let span = object()
        .property("file", text("The file as the user named it."))
        .property("line", number("From 1."))
        .property("column", number("The column in characters, starting at 1."))
        .property("width", number("How many characters are marked."));
    let problem = object()
        .property("code", text("The error code, such as `E0204`. `shoal explain CODE` describes it."))
        .property("message", text("One sentence with the operation and the object."))
        .property("path", text("The field: `spec.components.web.routes[0].path`; empty for the whole document."))
        .property("label", text("The label of the marked text."))
        .property("help", text("The remedy."))
        .property("span", span)
        .required("code")
        .required("message");
    RefOr::T(Schema::Object(problem.build()))
}

/// A list of [`model::problem::Problem`].
pub(crate) fn problems() -> RefOr<Schema> {
    RefOr::T(Schema::Array(ArrayBuilder::new().items(problem()).build()))
}

/// [`model::app::Metadata`].
pub(crate) fn metadata() -> RefOr<Schema> {
    let metadata = object()
        .property("name", text("The object's name."))
        .property("namespace", text("The namespace of the object."))
        .property("labels", words("Labels for selectors."))
        .property("annotations", words("Annotations for tools."))
        .property("protected", ObjectBuilder::new().schema_type(SchemaType::Type(Type::Boolean)))
        .property("resourceVersion", number("On a write: the expected version."))
        .required("name")
        .required("namespace");
    RefOr::T(Schema::Object(metadata.build()))
}

fn object() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(SchemaType::Type(Type::Object))
}

fn text(description: &str) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(SchemaType::Type(Type::String)).description(Some(description))
}

fn number(description: &str) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(SchemaType::Type(Type::Integer)).description(Some(description))
}

fn words(description: &str) -> ObjectBuilder {
    object().additional_properties(Some(ObjectBuilder::new().schema_type(SchemaType::Type(Type::String)))).description(Some(description))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::{
        app::Metadata,
        id::Index,
        problem::{Problem, Span},
    };

    use super::*;

    fn check(schema: RefOr<Schema>, value: &serde_json::Value) {
        let schema = serde_json::to_value(schema).expect("a schema is JSON");
        let described: BTreeSet<_> = schema["properties"].as_object().expect("an object").keys().collect();
        let real: BTreeSet<_> = value.as_object().expect("an object").keys().collect();
        assert_eq!(described, real);
    }

    #[test]
    fn schemas_match_serialized_fields() {
        let span = Span { file: "a".into(), line: 1, column: 1, width: 1 };
        let text = String::new;
        let described = Problem { code: text(), message: text(), path: text(), label: text(), help: text(), span: Some(span.clone()) };
        check(problem(), &serde_json::to_value(described).expect("plain data"));
        let metadata_value = Metadata {
            name: "a".parse().expect("a name"),
            namespace: "b".parse().expect("a name"),
            labels: Default::default(),
            annotations: Default::default(),
            protected: false,
            resource_version: Some(Index(1)),
        };
        check(metadata(), &serde_json::to_value(metadata_value).expect("plain data"));
    }
}
