//! The recipe of docs/operate/own-spans.md.

use std::{mem, time::Duration};

use axum::{Router, http::HeaderMap, routing::get};
use opentelemetry::{Context, global, propagation::TextMapPropagator, trace::Tracer};
use opentelemetry_http::HeaderExtractor;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    propagation::TraceContextPropagator,
    trace::{SdkTracerProvider, Span, SpanData, SpanExporter as _, SpanProcessor},
};
use tokio::sync::mpsc;

/// The sender is weak, so that `main` can close the queue.
#[derive(Debug)]
struct Queue(mpsc::WeakSender<SpanData>);

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}
    fn on_end(&self, span: SpanData) {
        if self.0.upgrade().is_none_or(|queue| queue.try_send(span).is_err()) {
            eprintln!("dropped a span: the queue is full or closed");
        }
    }
    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }
    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

async fn export(exporter: SpanExporter, mut spans: mpsc::Receiver<SpanData>) {
    let mut batch = Vec::new();
    while spans.recv_many(&mut batch, 512).await > 0 {
        if let Err(error) = exporter.export(mem::take(&mut batch)).await {
            eprintln!("{error}");
        }
    }
}

async fn price(headers: HeaderMap) -> &'static str {
    let parent = TraceContextPropagator::new().extract(&HeaderExtractor(&headers));
    let _span = global::tracer("shop").start_with_context("price the cart", &parent);
    "ok"
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let exporter = SpanExporter::builder().with_http().with_endpoint("http://shoal.internal/v1/traces").build()?;
    let (queue, spans) = mpsc::channel(2048);
    let exported = tokio::spawn(export(exporter, spans));
    global::set_tracer_provider(SdkTracerProvider::builder().with_span_processor(Queue(queue.downgrade())).build());
    let listener = tokio::net::TcpListener::bind("0.0.0.0:3000").await?;
    let stop = async { drop(tokio::signal::ctrl_c().await) };
    axum::serve(listener, Router::new().route("/", get(price))).with_graceful_shutdown(stop).await?;
    drop(queue);
    Ok(exported.await?)
}
