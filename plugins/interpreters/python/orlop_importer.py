"""Imports modules, their data and their metadata from ZIP archives in memory, because a plugin has no files."""

import io
import marshal
import re
from collections.abc import Callable, Iterator
from functools import cached_property
from importlib.machinery import ModuleSpec
from importlib.util import decode_source
from types import ModuleType
from typing import Any, NamedTuple
from zipfile import Path, ZipFile


def open_archive(data: bytes, name: str) -> Path:
    archive = ZipFile(io.BytesIO(data))
    archive.filename = name
    return Path(archive)


class Root(NamedTuple):
    """Like an entry of `sys.path`."""

    directory: Path
    prefix: str
    """Precedes the names of the archive's files in tracebacks."""
    suffix: str = ".py"
    hidden: str = ""
    """A file that no import finds."""


class Loader:
    def __init__(self, root: Root, file: Path) -> None:
        self._root = root
        self._file = file
        self.origin = root.prefix + file.at

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        data = self._file.read_bytes()
        code = marshal.loads(data) if self._root.suffix == ".pyc" else compile(data, self.origin, "exec")
        exec(code, vars(module))

    def get_source(self, name: str) -> str | None:
        return None if self._root.suffix == ".pyc" else decode_source(self._file.read_bytes())

    def get_data(self, path: str) -> bytes:
        return Path(self._file.root, path.removeprefix(self._root.prefix)).read_bytes()

    def get_resource_reader(self, name: str) -> "Loader":
        return self

    def files(self) -> Any:
        return self._file.parent


class Finder:
    def __init__(self, roots: Callable[[], list[Root]]) -> None:
        self._open_roots = roots

    @cached_property
    def _roots(self) -> list[Root]:
        return self._open_roots()

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        stem = name.replace(".", "/")
        for root in self._roots:
            for ending in ("/__init__", ""):
                file = root.directory / (stem + ending + root.suffix)
                if file.exists() and file.at != root.hidden:
                    loader: Any = Loader(root, file)
                    spec = ModuleSpec(name, loader, origin=loader.origin, is_package=bool(ending))
                    spec.has_location = True
                    return spec

        is_namespace = any((root.directory / stem).is_dir() for root in self._roots)
        return ModuleSpec(name, None, is_package=True) if is_namespace else None

    def find_distributions(self, context: Any) -> Iterator[Any]:
        from importlib.metadata import PathDistribution

        for root in self._roots:
            if root.directory.at != "site-packages/":
                continue
            entry: Any
            for entry in root.directory.iterdir():
                name = entry.name.partition("-")[0]
                if entry.name.endswith(".dist-info") and _normalize(context.name or name) == _normalize(name):
                    yield PathDistribution(entry)


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()
