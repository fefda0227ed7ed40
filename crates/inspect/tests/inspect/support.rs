//! A component with the defaults of a manifest.

use std::collections::BTreeMap;

use model::{
    app::{Component, Resources, Source},
    egress::Egress,
    links::Links,
    scale::Scale,
};

pub fn component() -> Component {
    Component {
        source: Source::File("./web.wasm".into()),
        build: None,
        env: BTreeMap::new(),
        config: BTreeMap::new(),
        config_from: None,
        secrets: BTreeMap::new(),
        args: Vec::new(),
        files: Vec::new(),
        routes: Vec::new(),
        scale: Scale::default(),
        resources: Resources::default(),
        reuse: None,
        egress: Egress::default(),
        links: Links::default(),
        triggers: None,
        spin: None,
        next: None,
        uses: BTreeMap::new(),
        listen: None,
        volume: None,
        upstream: None,
        health: None,
        placement: Default::default(),
    }
}
