//! A dependency that returns its argument.

wit_bindgen::generate!({ path: "../../wiki/wit", world: "library" });

struct Plain;

impl exports::acme::markdown::render::Guest for Plain {
    fn to_html(text: String) -> String {
        text
    }
}

export!(Plain);
