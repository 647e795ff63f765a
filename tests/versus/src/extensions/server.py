"""The benchmark's rules as scheduler extenders, and its policy as a webhook. It runs in the cluster's directory."""

import json
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.request import urlopen

Json = dict[str, Any]
ZONE = "topology.kubernetes.io/zone"

# With its own cache, an extender receives only the names of nodes.
labels: dict[str, dict[str, str]] = {}
allocatable: dict[str, int] = {}
requested: Counter[str] = Counter()


def milli_cpu(quantity: str) -> int:
    return int(quantity[:-1]) if quantity.endswith("m") else 1000 * int(quantity)


def pod_cpu(pod: Json) -> int:
    return sum(milli_cpu(it["resources"]["requests"]["cpu"]) for it in pod["spec"]["containers"])


def add_node(node: Json) -> None:
    name = node["metadata"]["name"]
    labels[name] = node["metadata"]["labels"]
    allocatable[name] = milli_cpu(node["status"]["allocatable"]["cpu"])


def add_pod(pod: Json) -> None:
    requested[pod["spec"]["nodeName"]] += pod_cpu(pod)


def watch(path: str, add: Callable[[Json], None]) -> None:
    context = ssl.create_default_context(cafile="ca.crt")
    context.load_cert_chain("admin.crt", "admin.key")

    # kube-apiserver closes a watch whose client falls behind.
    version = ""
    while True:
        url = f"https://127.0.0.1:{sys.argv[3]}/api/v1/{path}&resourceVersion={version}"
        with urlopen(url, context=context) as events:
            for event in map(json.loads, events):
                version = event["object"]["metadata"]["resourceVersion"]
                if event["type"] == "ADDED":
                    add(event["object"])


def filter_labels(pod: Json, names: list[str]) -> dict[str, str]:
    user = pod["metadata"]["labels"]["user"]
    rejected = {}
    for name in names:
        if labels[name].get("owner", "") not in ("", user):
            rejected[name] = "node(s) belong to another user"
        elif labels[name][ZONE][-1] == user[-1]:
            rejected[name] = "node(s) are in the user's own zone"
    return rejected


def score_labels(pod: Json, names: list[str]) -> list[int]:
    return [10 if labels[name][ZONE].endswith(("0", "1", "2")) else 5 for name in names]


def filter_resources(pod: Json, names: list[str]) -> dict[str, str]:
    cpu = pod_cpu(pod)
    full = [name for name in names if requested[name] + cpu > 0.8 * allocatable[name]]
    return dict.fromkeys(full, "node(s) would have less than a fifth of their CPUs free")


def score_resources(pod: Json, names: list[str]) -> list[int]:
    cpu = pod_cpu(pod)
    return [10 - 10 * (requested[name] + cpu) // allocatable[name] for name in names]


def validate(review: Json) -> Json:
    pod = review["request"]["object"]
    denials = [] if "user" in pod["metadata"].get("labels", {}) else ["the label user is missing"]
    for container in pod["spec"]["containers"]:
        if not container["image"].startswith("example.com/"):
            denials.append("images must be from example.com")

    response = {"uid": review["request"]["uid"], "allowed": not denials, "status": {"message": "; ".join(denials)}}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}


def respond(path: str, body: Json) -> object:
    if NAME == "policy":
        return validate(body)

    # An error about a node that has not arrived yet would cost the pod a second of backoff.
    pod, names = body["Pod"], body["NodeNames"]
    while not allocatable.keys() >= set(names):
        time.sleep(0.001)

    if path.endswith("/filter"):
        rejected = (filter_labels if NAME == "labels" else filter_resources)(pod, names)
        return {"NodeNames": [name for name in names if name not in rejected], "FailedNodes": rejected}
    scores = (score_labels if NAME == "labels" else score_resources)(pod, names)
    return [{"Host": name, "Score": score} for name, score in zip(names, scores, strict=True)]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        response = json.dumps(respond(self.path, body)).encode()

        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)


class Server(ThreadingHTTPServer):
    request_queue_size = 128


NAME = sys.argv[1]
server = Server(("127.0.0.1", int(sys.argv[2])), Handler)
if NAME == "policy":
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("serving.crt", "serving.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
else:
    threading.Thread(target=watch, args=("nodes?watch=1", add_node), daemon=True).start()
if NAME == "resources":
    threading.Thread(target=watch, args=("pods?watch=1&fieldSelector=spec.nodeName!%3D", add_pod), daemon=True).start()
server.serve_forever()
