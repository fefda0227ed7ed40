//! The name of a field's type in schema, `explain` and reference.

use crate::kinds::shape::{Field, Shape};

/// What `field` holds, with lists and maps of records named by the record.
pub(super) fn type_of(field: &Field) -> String {
    if field.removable {
        return format!("{}, or {}", type_of(&Field { removable: false, ..*field }), crate::omitted::UNRESTRICTED);
    }
    match (field.shape, field.shape.record()) {
        (Shape::List(_), Some(inner)) => format!("list of {}", inner.name),
        (Shape::OneOrList(_), Some(inner)) => format!("{}, or a list of them", inner.name),
        (shape, Some(inner)) if shape.is_map() => format!("map of {}", inner.name),
        (Shape::WordOr(words, inner), _) => format!("{}, or {}", words.join(", "), inner.name),
        (Shape::RawOr(inner), _) => format!("text, or {}", inner.name),
        (_, Some(inner)) => inner.name.to_owned(),
        (shape, None) => shape.called(),
    }
}
