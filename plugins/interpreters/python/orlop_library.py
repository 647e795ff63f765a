"""Prepares the standard library while the interpreter is built, which is the only time that its files exist."""

import importlib
import io
import marshal
import os
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

# These need a screen, a terminal or a package installer.
_OMITTED = {"curses", "ensurepip", "idlelib", "pydoc_data", "tkinter", "turtle.py", "turtledemo", "venv"}

# What most programs need. These cost nothing to import in an instance.
_PRELOADED = """
    _strptime ast base64 contextlib copy dataclasses datetime decimal encodings.ascii encodings.cp437 hashlib hmac
    importlib.resources inspect ipaddress json logging random secrets string traceback typing urllib.parse uuid zoneinfo
"""

# The C library invents the results of these.
_INVENTED = "_socket.gethostname os.times time.process_time time.process_time_ns"


def archive() -> bytes:
    """Returns the compiled standard library, the time zone database, and their licences."""
    library = Path(os.environ["PYTHONHOME"])
    here = Path(__file__).parent
    buffer = io.BytesIO()
    with ZipFile(buffer, "w") as output:

        def add(name: str, data: bytes) -> None:
            output.writestr(ZipInfo(name), data, ZIP_DEFLATED)

        add("LICENSE.txt", (library / "LICENSE.txt").read_bytes())
        for file in sorted(library.rglob("*.py")):
            name = file.relative_to(library)
            if name.parts[0] not in _OMITTED:
                add(f"{name}c", marshal.dumps(compile(file.read_bytes(), str(file), "exec", optimize=2)))

        for file in sorted((here / "site-packages").rglob("*")):
            if file.is_file() and "sboms" not in file.parts:
                add(str(file.relative_to(here)), file.read_bytes())
    return buffer.getvalue()


def _unavailable(name: str) -> Callable[[], NoReturn]:
    def refuse() -> NoReturn:
        raise OSError(f"{name}() is not available in a plugin")

    return refuse


def preload() -> None:
    for name in _INVENTED.split():
        module, _, function = name.partition(".")
        setattr(importlib.import_module(module), function, _unavailable(function))

    for name in _PRELOADED.split():
        importlib.import_module(name)
