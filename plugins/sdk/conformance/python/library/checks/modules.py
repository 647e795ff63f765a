"""Each function imports its modules during a call."""

import importlib
import sys


def unavailable() -> object:
    missing = []
    for name in sorted(sys.stdlib_module_names - {"antigravity", "this"}):
        try:
            if not name.startswith("_"):
                importlib.import_module(name)
        except ImportError:
            missing.append(name)
    return " ".join(missing)


def time() -> object:
    from datetime import UTC, datetime
    from zoneinfo import ZoneInfo, available_timezones

    summer = datetime.strptime("2045-07-01T00:00:00Z", "%Y-%m-%dT%H:%M:%S%z")
    return [
        summer.astimezone(ZoneInfo("Europe/Berlin")).strftime("%a %H:%M %Z"),
        datetime.now(ZoneInfo("America/Argentina/Buenos_Aires")).isoformat(),
        datetime.now(UTC),
        "Asia/Tokyo" in available_timezones(),
    ]


def text() -> object:
    import gzip
    import ipaddress
    import tomllib

    return [
        "bücher.example".encode("idna").decode(),
        "東京".encode("shift_jis").hex(),
        tomllib.loads(gzip.decompress(gzip.compress(b"a = 1")).decode()),
        str(ipaddress.ip_network("10.0.0.0/22")[-1]),
    ]


def digests() -> object:
    import hashlib
    import hmac
    import uuid

    return [hashlib.sha256("é".encode()).hexdigest(), hmac.digest(b"key", b"", "sha1").hex(), uuid.uuid4().version]


def seeded() -> object:
    import random

    return random.randrange(1_000_000)


def packages() -> object:
    from importlib import metadata, resources

    return [
        importlib.import_module("yaml").safe_load("a: [1, é]"),
        metadata.version("PyYAML"),
        resources.files("checks").joinpath("greeting.txt").read_text(),
    ]


def failure() -> object:
    import json

    return json.loads("{")


def hostname() -> object:
    import socket

    return socket.gethostname()
