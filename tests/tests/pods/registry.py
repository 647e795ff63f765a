"""registry.py PORT ARCHIVE: serves the image of an OCI archive, with one more layer, on loopback.

The tag selects that layer. Repositories below `private/` need the login `team:example`, and those below
`empty/` have manifests but no blobs. A manifest that is pushed to a tag replaces that tag's image.
"""

import base64
import functools
import gzip
import hashlib
import io
import json
import sys
import tarfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOGIN = "Basic " + base64.b64encode(b"team:example").decode()
MANIFEST = "application/vnd.oci.image.manifest.v1+json"

with tarfile.open(sys.argv[2]) as archive:
    files = {member.name: archive.extractfile(member).read() for member in archive if member.isfile()}
blobs = {"sha256:" + name.rpartition("/")[2]: content for name, content in files.items()}
base = blobs[json.loads(files["index.json"])["manifests"][0]["digest"]]
pushed = {}


def digest(content):
    return "sha256:" + hashlib.sha256(content).hexdigest()


def store(content):
    blobs[digest(content)] = content
    return {"digest": digest(content), "size": len(content)}


def entries(tag):
    if tag == "large":
        return [("zeros", bytes(300 << 20))]
    if tag == "many":
        return [(str(number), b"") for number in range(30000)]
    return [("tag", tag.encode())]


@functools.cache
def manifest(tag):
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for name, content in entries(tag):
            header = tarfile.TarInfo(name)
            header.size = len(content)
            tar.addfile(header, io.BytesIO(content))

    image = json.loads(base)
    config = json.loads(blobs[image["config"]["digest"]])
    config["rootfs"]["diff_ids"].append(digest(layer.getbuffer()))
    image["config"] |= store(json.dumps(config).encode())
    compressed = store(gzip.compress(layer.getbuffer(), compresslevel=1))
    image["layers"].append({"mediaType": "application/vnd.oci.image.layer.v1.tar+gzip"} | compressed)
    return store(json.dumps(image).encode())["digest"]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        reference = self.path.rpartition("/")[2]
        if self.path.startswith("/v2/private/") and self.headers["Authorization"] != LOGIN:
            status, body, headers = 401, b"", {"WWW-Authenticate": 'Basic realm="images"'}
        elif self.path.startswith("/v2/empty/") and "/blobs/" in self.path:
            status, body, headers = 404, b"", {}
        else:
            body = blobs[reference if ":" in reference else pushed.get(reference) or manifest(reference)]
            status, headers = 200, {"Content-Type": MANIFEST, "Docker-Content-Digest": digest(body)}

        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(body)}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET

    def do_PUT(self):
        content = self.rfile.read(int(self.headers["Content-Length"]))
        pushed[self.path.rpartition("/")[2]] = store(content)["digest"]
        self.send_response(201)
        self.end_headers()


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
print("listening", flush=True)
server.serve_forever()
