//! The recipe of docs/operate/own-spans.md.

use std::time::Duration;

use axum::{Router, http::HeaderMap, routing::get};
use opentelemetry::{global, propagation::TextMapPropagator, trace::Tracer};
use opentelemetry_http::HeaderExtractor;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::{
    propagation::TraceContextPropagator,
    runtime::Tokio,
    trace::{BatchConfigBuilder, SdkTracerProvider, span_processor_with_async_runtime::BatchSpanProcessor},
};

async fn price(headers: HeaderMap) -> &'static str {
    let parent = TraceContextPropagator::new().extract(&HeaderExtractor(&headers));
    let _span = global::tracer("shop").start_with_context("price the cart", &parent);
    "ok"
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let exporter = SpanExporter::builder().with_http().with_endpoint("http://shoal.internal/v1/traces").build()?;
    let batches = BatchConfigBuilder::default().with_scheduled_delay(Duration::from_millis(500)).build();
    let processor = BatchSpanProcessor::builder(exporter, Tokio).with_batch_config(batches).build();
    global::set_tracer_provider(SdkTracerProvider::builder().with_span_processor(processor).build());
    let listener = tokio::net::TcpListener::bind("0.0.0.0:3000").await?;
    let stop = async { drop(tokio::signal::ctrl_c().await) };
    axum::serve(listener, Router::new().route("/", get(price))).with_graceful_shutdown(stop).await?;
    // Waits for the last batch. `shutdown` of the provider would block the only thread.
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok(())
}
