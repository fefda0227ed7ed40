//! Engines are the compiled parts of the JavaScript and Python runtimes. They are installed from an archive or built from source.

mod archive;
mod build;
mod engine;
mod install;
mod recipe;
mod store;

pub use self::{
    build::build,
    engine::Engine,
    install::{install, install_default},
    store::Store,
};
pub(crate) use self::{
    build::{c_compiler, python_variables},
    recipe::Recipe,
};
use crate::{
    error::Error,
    progress::{Download, Progress},
};

/// The cache, once it has `engine`. An archive is preferred to a build.
pub(crate) async fn require(engine: &Engine, progress: Progress<'_>, download: Download<'_>) -> Result<Store, Error> {
    let store = Store::open()?;
    install_default(&store, progress, download).await?;
    build(&store, engine).await?;
    Ok(store)
}
