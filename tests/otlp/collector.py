"""An OTLP collector over HTTPS that decodes requests with the official definitions.

It prints its port, and uses these files in the working directory:

    server.pem   certificate and key
    mode         how to respond to logs: a status, `html`, `partial`, `hang`, or `firewall`, which refuses requests with `firewall reads`
    events       output: a line of JSON per log record and span
"""

import base64
import json
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest, ExportLogsServiceResponse
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import KeyValue

Event = dict[str, object]
OUTPUT_LOCK = threading.Lock()


def flatten(attributes: Iterable[KeyValue]) -> Event:
    return {pair.key: pair.value.int_value if pair.value.HasField("int_value") else pair.value.string_value for pair in attributes}


def log_records(body: bytes) -> Iterator[Event]:
    request = ExportLogsServiceRequest.FromString(body)
    request.DiscardUnknownFields()
    assert request.ByteSize() == len(body), "the request has unknown or repeated fields"
    for resource in request.resource_logs:
        source = flatten(resource.resource.attributes)
        for record in (record for scope in resource.scope_logs for record in scope.log_records):
            yield {
                **source,
                **flatten(record.attributes),
                "body": record.body.string_value,
                "time": record.time_unix_nano,
                "severity": record.severity_number,
                "trace": record.trace_id.hex(),
            }


def spans(request: ExportTraceServiceRequest, digits: Callable[[bytes], str]) -> Iterator[Event]:
    for resource in request.resource_spans:
        for span in (span for scope in resource.scope_spans for span in scope.spans):
            ids = {"trace": digits(span.trace_id), "id": digits(span.span_id), "parent": digits(span.parent_span_id)}
            yield {"span": span.name, "resource": flatten(resource.resource.attributes), **ids}


def json_spans(body: bytes) -> Iterator[Event]:
    """The library reads the hexadecimal ids of OTLP as Base64."""
    return spans(json_format.Parse(body, ExportTraceServiceRequest()), lambda parsed: base64.b64encode(parsed).decode())


def protobuf_spans(body: bytes) -> Iterator[Event]:
    return spans(ExportTraceServiceRequest.FromString(body), bytes.hex)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        decoders = {
            ("/v1/logs", "application/x-protobuf"): log_records,
            ("/v1/traces", "application/json"): json_spans,
            ("/v1/traces", "application/x-protobuf"): protobuf_spans,
        }
        decode = decoders[self.path, self.headers["content-type"]]
        mode = Path("mode").read_text() if decode is log_records else "200"
        with OUTPUT_LOCK, open("events", "a") as output:
            output.writelines(json.dumps({**event, "mode": mode, "key": self.headers["api-key"]}) + "\n" for event in decode(body))
        response = ExportLogsServiceResponse()
        if mode == "hang":
            threading.Event().wait()
        elif mode == "partial":
            response.partial_success.rejected_log_records = 1
            response.partial_success.error_message = "too old"
        content = b"<html>" if mode == "html" else response.SerializeToString()
        self.send_response_only(int(mode) if mode.isdigit() else 403 if mode == "firewall" and b"firewall reads" in body else 200)
        self.send_header("content-type", "text/html" if mode == "html" else "application/x-protobuf")
        self.send_header("content-length", str(len(content)))
        self.send_header("retry-after", "0")
        self.end_headers()
        self.wfile.write(content)


if __name__ == "__main__":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("server.pem")
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    print(server.server_port, flush=True)
    server.serve_forever()
