// The recipe of docs/operate/own-spans.md.
import http from "node:http";
import { defaultTextMapGetter, ROOT_CONTEXT } from "@opentelemetry/api";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";

const exporter = new OTLPTraceExporter({ url: "http://shoal.internal/v1/traces" });
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });

http
  .createServer(async (request, response) => {
    const parent = new W3CTraceContextPropagator().extract(ROOT_CONTEXT, request.headers, defaultTextMapGetter);
    provider.getTracer("shop").startSpan("price the cart", {}, parent).end();
    await provider.forceFlush().catch(console.error);
    response.end("ok");
  })
  .listen(3000);
