"""The recipe of docs/operate/own-spans.md."""

from opentelemetry import propagate
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter("http://shoal.internal/v1/traces")))


def app(environ, start_response):
    parent = propagate.extract({"traceparent": environ["HTTP_TRACEPARENT"]})
    with provider.get_tracer("shop").start_as_current_span("price the cart", parent):
        start_response("200 OK", [])
        return [b"ok"]
