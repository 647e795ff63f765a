"""Reads a program in the format `orlop:files/1`, and runs its main file.

The format is that line, a line of JSON with `main` and `files`, and a ZIP archive, if any. The archive has the
dependencies in `site-packages/`, and the program's own files that are not text.
"""

import io
import json
import sys
from functools import cached_property
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import Any
from zipfile import Path, ZipFile, ZipInfo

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
        self._files: dict[str, str] = header["files"]
        self._dependencies = dependencies
        if self.main not in self._files:
            raise ValueError(f"the main file {self.main} is not among its files")

    @cached_property
    def directory(self) -> Path:
        """Is made on demand, because that takes more memory than the rest of a small program."""
        # One archive lets a package find its data, whichever part has it. A later entry replaces an earlier one, so
        # the text that a reviewer has read always takes effect.
        buffer = io.BytesIO(self._dependencies)
        with ZipFile(buffer, "a") as archive:
            for name, text in self._files.items():
                archive.writestr(ZipInfo(name), text.encode())
        return open_archive(buffer.getvalue(), ".")

    def run(self) -> None:
        loader: Any = _MainLoader(self)
        spec = ModuleSpec(self._module_name(), loader, origin=self.main)
        spec.has_location = True

        module = module_from_spec(spec)
        sys.modules[spec.name] = module
        exec(compile(self._files[self.main].encode(), self.main, "exec"), vars(module))

    def _module_name(self) -> str:
        """Other files can import the main one by its name, unless it would shadow a module, as `secrets.py` would."""
        name = self.main.removesuffix(".py")
        is_taken = "." in name or "/" in name or name in sys.stdlib_module_names or name in sys.modules

        is_alone = len(self._files) == 1 and not self._dependencies and name != "tzdata"
        return _ANONYMOUS if not name or is_taken or (not is_alone and find_spec(name)) else name


class _MainLoader:
    """Opens the program's directory only if the main module is asked for its source or its data."""

    def __init__(self, program: Program) -> None:
        self._program = program

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        self._loader().exec_module(module)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader(), name)

    def _loader(self) -> Loader:
        directory = self._program.directory
        return Loader(Root(directory, ""), directory / self._program.main)
