"""An issuer of OpenID Connect for tests: whoever the file `claims.json` describes has logged in.

It insists on the client's secret and on PKCE, and tells the address only when it is asked about the user.
Usage: issuer.py ADDRESS, in a folder with issuer.crt and issuer.key.
"""

import base64
import hashlib
import json
import secrets
import ssl
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

URL = f"https://{sys.argv[1]}:9443"
CODES = {}


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*args, data=b""):
    return subprocess.run(["openssl", *args], input=data, capture_output=True, check=True).stdout


def user():
    with open("claims.json") as file:
        return {"sub": "1", **json.load(file)}


def token(asked):
    claims = {"iss": URL, "aud": asked["client_id"], "exp": int(time.time()) + 300, "nonce": asked["nonce"], **user()}
    del claims["email"]
    signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, claims))
    return signed + "." + encoded(openssl("dgst", "-sha256", "-sign", "issuer.key", data=signed.encode()))


class Issuer(BaseHTTPRequestHandler):
    def answer(self, code, body=None, location=None):
        self.send_response(code)
        text = json.dumps(body).encode()
        self.send_header("Content-Length", str(len(text)))
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        url = urlsplit(self.path)
        if url.path == "/authorize":
            asked, code = dict(parse_qsl(url.query)), secrets.token_hex()
            CODES[code] = asked
            self.answer(302, location=asked["redirect_uri"] + "?" + urlencode({"code": code, "state": asked["state"]}))
        elif url.path == "/keys":
            modulus = bytes.fromhex(openssl("rsa", "-in", "issuer.key", "-noout", "-modulus").decode().strip()[8:])
            self.answer(200, {"keys": [{"kty": "RSA", "kid": "one", "n": encoded(modulus), "e": "AQAB"}]})
        elif url.path == "/user" and self.headers["Authorization"] == "Bearer access":
            self.answer(200, user())
        else:
            ends = {"authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys", "issuer": ""}
            ends["userinfo_endpoint"] = "/user"
            self.answer(200, {name: URL + path for name, path in ends.items()})

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        asked = CODES.pop(form.get("code"), None)
        is_right = (
            asked
            and self.headers["Authorization"] == "Basic " + base64.b64encode(b"cluster:shared").decode()
            and "client_id" not in form
            and form["redirect_uri"] == asked["redirect_uri"]
            and encoded(hashlib.sha256(form["code_verifier"].encode()).digest()) == asked["code_challenge"]
        )
        if is_right:
            self.answer(200, {"id_token": token(asked), "access_token": "access"})
        else:
            self.answer(400, {"error": "invalid_grant"})


# Not an HTTPServer, which asks the DNS for its own name.
server = TCPServer((sys.argv[1], 9443), Issuer)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("issuer.crt", "issuer.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
