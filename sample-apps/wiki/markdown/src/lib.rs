//! A shared library. It is a component that exports a WIT interface, and serves no requests.

use pulldown_cmark::{Event, Parser, html};

wit_bindgen::generate!({ path: "../wit", world: "library" });

struct Markdown;

impl exports::acme::markdown::render::Guest for Markdown {
    fn to_html(text: String) -> String {
        let events = Parser::new(&text).map(|event| match event {
            Event::Html(markup) | Event::InlineHtml(markup) => Event::Text(markup),
            other => other,
        });
        let mut page = String::new();
        html::push_html(&mut page, events);
        page
    }
}

export!(Markdown);
