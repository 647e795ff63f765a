"""Signs images with cosign 3 in docker-registry, and saves the registry's responses as registry.json.

Run it without a network: unshare -rn sh -c 'ip link set lo up && python3 generate.py'
"""

import hashlib
import json
import os
import pathlib
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request

HOST = "127.0.0.1:5000"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
KEYS = {
    "p256": None,
    "p384": "EC -pkeyopt ec_paramgen_curve:P-384",
    "rsa": "RSA",
}
FORMATS = {"bundle": "", "tag": "--new-bundle-format=false"}
OFFLINE = "--yes --use-signing-config=false --tlog-upload=false"

fixture = {"keys": {}, "paths": {}}


def run(line):
    subprocess.run(line.split(), check=True, env={**os.environ, "COSIGN_PASSWORD": "", "HOME": os.getcwd()})


def send(method, path, body=None, media_type="application/octet-stream"):
    url = urllib.parse.urljoin(f"http://{HOST}/v2/team/app/", path)
    headers = {"Content-Type": media_type, "Accept": f"{MANIFEST}, {INDEX}"}
    return urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method))


def describe(media_type, body):
    return {"mediaType": media_type, "digest": "sha256:" + hashlib.sha256(body).hexdigest(), "size": len(body)}


def push(tag, media_type, **fields):
    body = json.dumps({"schemaVersion": 2, "mediaType": media_type, "annotations": {"tag": tag}, **fields}).encode()
    send("PUT", f"manifests/{tag}", body, media_type)
    return describe(media_type, body)


def save(path):
    text = fixture["paths"][path] = send("GET", path).read().decode()
    for field, kind in [("manifests", "manifests"), ("layers", "blobs")]:
        for descriptor in json.loads(text).get(field, []):
            save(f"{kind}/{descriptor['digest']}")


def sign_images():
    config = describe("application/vnd.oci.image.config.v1+json", b"{}")
    send("PUT", f"{send('POST', 'blobs/uploads/').headers['Location']}&digest={config['digest']}", b"{}")
    unsigned = push("unsigned", MANIFEST, config=config, layers=[])

    def new_index(tag):
        return f"{HOST}/team/app@{push(tag, INDEX, manifests=[unsigned])['digest']}"

    for name, algorithm in KEYS.items():
        if algorithm:
            run(f"openssl genpkey -quiet -algorithm {algorithm} -out {name}.pem")
            run(f"cosign import-key-pair --key {name}.pem --output-key-prefix {name}")
        else:
            run(f"cosign generate-key-pair --output-key-prefix {name}")
        fixture["keys"][name] = pathlib.Path(f"{name}.pub").read_text()

        for suffix, flags in FORMATS.items():
            run(f"cosign sign {OFFLINE} {flags} --key {name}.key {new_index(f'{name}-{suffix}')}")

    pathlib.Path("scan.json").write_text('{"result": "failed"}')
    predicate = "--predicate scan.json --type https://example.org/scan"
    run(f"cosign attest {OFFLINE} {predicate} --key p256.key {new_index('attested')}")

    for tag in json.load(send("GET", "tags/list"))["tags"]:
        save(f"manifests/{tag}")


output = pathlib.Path(__file__).resolve().with_name("registry.json")
with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    settings = {"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": HOST}}
    pathlib.Path("config.yml").write_text(json.dumps(settings))
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(["docker-registry", "serve", "config.yml"], **quiet) as registry:
        try:
            time.sleep(3)
            sign_images()
        finally:
            registry.terminate()
output.write_text(json.dumps(fixture, indent=1, sort_keys=True) + "\n")
