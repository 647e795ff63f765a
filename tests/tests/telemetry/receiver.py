"""Takes OTLP over HTTP, decodes it with OpenTelemetry's own messages, and prints a line of JSON for each span."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


def attributes(of):
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in of.attributes}


class Receiver(BaseHTTPRequestHandler):
    is_busy = True

    def do_POST(self):
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
        assert (self.path, self.headers["content-type"]) == ("/v1/traces", "application/x-protobuf")
        size = request.ByteSize()
        request.DiscardUnknownFields()
        assert request.ByteSize() == size, "fields that OTLP does not have"
        # Each batch has to be sent twice.
        is_busy, Receiver.is_busy = Receiver.is_busy, not Receiver.is_busy
        for of_process in [] if is_busy else request.resource_spans:
            for span in (span for scope in of_process.scope_spans for span in scope.spans):
                told = MessageToDict(span) | {
                    "traceId": span.trace_id.hex(),
                    "spanId": span.span_id.hex(),
                    "parentSpanId": span.parent_span_id.hex(),
                    "start": span.start_time_unix_nano,
                    "end": span.end_time_unix_nano,
                    "links": [link.span_id.hex() for link in span.links],
                    "attributes": attributes(span) | attributes(of_process.resource),
                }
                print(json.dumps(told), flush=True)
        self.send_response(503 if is_busy else 200)
        self.send_header("content-length", "0")
        self.end_headers()


HTTPServer(("127.0.0.1", 4318), Receiver).serve_forever()
