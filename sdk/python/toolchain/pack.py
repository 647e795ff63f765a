"""Writes the project's sources and dependencies to target/program.zip.

It only copies files, so it runs on Python 3.9 or later, whatever syntax the plugin uses.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from zipfile import ZipFile, ZipInfo

TARGET = Path("target")
PACKAGES = TARGET / "site-packages"
REQUIREMENTS = Path("requirements.txt")
NOT_SOURCES = {TARGET, Path("orlop"), Path("tests"), Path("toolchain")}

# Every host selects the same wheels. Native ones are accepted because some, such as PyYAML, have a pure fallback.
PIP_OPTIONS = """
    --quiet --disable-pip-version-check --no-compile --only-binary :all: --python-version 3.14 --implementation cp
    --platform manylinux2014_x86_64 --platform manylinux_2_28_x86_64
"""


def sources(directory: Path, in_package: bool = False) -> Iterator[Path]:
    """Yields the Python files, and all files inside packages."""
    for path in sorted(directory.iterdir()):
        if path.name.startswith(".") or path.name == "__pycache__" or path in NOT_SOURCES:
            continue
        if path.is_dir() and not (path / "pyvenv.cfg").exists():
            yield from sources(path, in_package or (path / "__init__.py").exists())
        elif path.is_file() and (in_package or path.suffix == ".py"):
            yield path


def install() -> None:
    """Installs the requirements if they have changed."""
    installed = PACKAGES / ".requirements"
    wanted = REQUIREMENTS.read_bytes() if REQUIREMENTS.exists() else b""
    if installed.exists() and installed.read_bytes() == wanted:
        return

    shutil.rmtree(PACKAGES, ignore_errors=True)
    PACKAGES.mkdir(parents=True)
    python = ".venv/bin/python3" if os.path.exists(".venv/bin/pip") else sys.executable
    command = [python, "-m", "pip", "install", *PIP_OPTIONS.split(), "--target", str(PACKAGES), "-r", str(REQUIREMENTS)]
    if wanted.strip() and subprocess.call(command) != 0:
        sys.exit(f"cannot install {REQUIREMENTS}: each package needs a wheel for Python 3.14")

    # Scripts, and their checksums in RECORD, contain the path of this host's Python.
    shutil.rmtree(PACKAGES / "bin", ignore_errors=True)
    for record in PACKAGES.glob("*.dist-info/RECORD"):
        record.unlink()
    for library in [*PACKAGES.rglob("*.so"), *PACKAGES.rglob("*.so.*")]:
        print(f"warning: omitting native code: {library.relative_to(PACKAGES)}", file=sys.stderr)
        library.unlink()
    installed.write_bytes(wanted)


def main() -> None:
    install()
    with ZipFile(TARGET / "program.zip", "w") as archive:
        # A ZipInfo has a fixed date, so equal sources produce equal bytes.
        for path in sources(Path()):
            archive.writestr(ZipInfo(path.as_posix()), path.read_bytes())
        for path in sources(PACKAGES, in_package=True):
            archive.writestr(ZipInfo(path.relative_to(TARGET).as_posix()), path.read_bytes())


if __name__ == "__main__":
    main()
