"""Reads a program in the format `orlop:files/1`, and runs its main file.

The format is that line, a line of JSON with `main` and `files`, and a ZIP archive, if any. The archive has the
dependencies in `site-packages/`, and the program's own files that are not text.
"""

import io
import json
import sys
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec
from typing import Any
from zipfile import ZipFile, ZipInfo

from orlop_importer import Loader, Root, open_archive

_FORMAT = b"orlop:files/1"
_ANONYMOUS = "__plugin__"


class Program:
    def __init__(self, source: bytes) -> None:
        if not source.startswith(_FORMAT + b"\n"):
            raise ValueError(f"expected the format {_FORMAT.decode()}")

        _, line, dependencies = source.split(b"\n", 2)
        header = json.loads(line)
        self.main: str = header["main"]
        files: dict[str, str] = header["files"]
        if self.main not in files:
            raise ValueError(f"the main file {self.main} is not among its files")

        # One archive lets a package find its data, whichever part has it. A later entry replaces an earlier one, so
        # the text that a reviewer has read always takes effect.
        buffer = io.BytesIO(dependencies)
        with ZipFile(buffer, "a") as archive:
            for name, text in files.items():
                archive.writestr(ZipInfo(name), text.encode())
        self.directory = open_archive(buffer.getvalue(), ".")

    def run(self) -> None:
        loader: Any = Loader(Root(self.directory, ""), self.directory / self.main)
        spec = ModuleSpec(self._module_name(), loader, origin=self.main)
        spec.has_location = True

        module = module_from_spec(spec)
        sys.modules[spec.name] = module
        loader.exec_module(module)

    def _module_name(self) -> str:
        """Other files can import the main one by its name, unless it would shadow a module, as `secrets.py` would."""
        name = self.main.removesuffix(".py")
        is_taken = "." in name or "/" in name or name in sys.stdlib_module_names or name in sys.modules
        return _ANONYMOUS if not name or is_taken or find_spec(name) else name
