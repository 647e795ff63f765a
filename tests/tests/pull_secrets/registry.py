"""A registry with one manifest under every name, behind a password. It prints its port."""

import base64
import hashlib
import http.server
import json
import ssl
import sys

TYPE = "application/vnd.oci.image.manifest.v1+json"
MANIFEST = json.dumps({"schemaVersion": 2, "mediaType": TYPE, "layers": []}).encode()
LOGIN = "Basic " + base64.b64encode(f"robot:{sys.argv[1]}".encode()).decode()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.headers.get("authorization") == LOGIN else 401)
        self.send_header("www-authenticate", 'Basic realm="test"')
        self.send_header("content-type", TYPE)
        self.send_header("docker-content-digest", "sha256:" + hashlib.sha256(MANIFEST).hexdigest())
        self.send_header("content-length", len(MANIFEST))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(MANIFEST)

    do_HEAD = do_GET

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("ca.pem", "key.pem")
server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
