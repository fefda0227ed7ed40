//! A program for a Job: an ordinary `fn main` that does what its arguments say; see `script.rs`.

mod script;

use std::{io::Write, process::ExitCode};

use wstd::http::{Body, Client, Error, Method, Request};

fn main() -> ExitCode {
    match wstd::runtime::block_on(script::run(std::env::args().skip(1).collect())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// `std::process::exit` turns every code but 0 into 1.
fn exit(code: u8) {
    wasip2::cli::exit::exit_with_code(code);
}

async fn print(text: String) {
    print!("{text}");
    let _ = std::io::stdout().flush();
}

async fn sleep(millis: u64) {
    wstd::task::sleep(wstd::time::Duration::from_millis(millis)).await;
}

/// GET, or PUT with a `value`. Returns status and body.
async fn send(url: &str, value: Option<String>) -> Result<(u16, String), String> {
    let exchange = async {
        let method = if value.is_some() { Method::PUT } else { Method::GET };
        let request = Request::builder().method(method).uri(url).body(value.map_or_else(Body::empty, Body::from))?;
        let mut response = Client::new().send(request).await?;
        Ok((response.status().as_u16(), response.body_mut().str_contents().await?.to_owned()))
    };
    exchange.await.map_err(|error: Error| format!("{url}: {error:#}"))
}
