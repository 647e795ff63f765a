"""Prepares the interpreter's memory so that instances can share it.

An instance copies each page that it writes to. Python writes to an object whenever it changes the reference count,
unless the object is immortal. Python has no function that makes an object immortal, so this takes two steps. `prepare`
runs at the end of the build, and leaves a table of addresses in memory. This script then sets those counts in the built
component.
"""

import gc
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from types import CodeType

# It is reversed here, so that memory has it only in front of the table.
_MARKER = b"stcejbo latrommi :polro"
# The highest byte of CPython's `_Py_IMMORTAL_INITIAL_REFCNT` on a 32-bit platform.
_IMMORTAL = 0x50
_CORE_MODULE, _DATA = 1, 11
_ACTIVE, _PASSIVE, _I32_CONST = 0, 1, 0x41
_HEADER_BYTES = 8
# The build leaves free memory up to about this address. A smaller piece than a block is a gap.
_HEAP_END = 32 << 20
_BLOCK_BYTES = 128 << 10

_kept: list[object] = []


def prepare() -> None:
    gc.collect()
    objects = _all_objects()
    table = struct.pack(f"<{len(objects) + 1}I", len(objects), *map(id, objects))
    _kept.extend((objects, _MARKER[::-1] + table))
    del table

    # The collector must not visit these objects either.
    gc.collect()
    gc.freeze()

    # The cache of attributes owns strings all over the heap, which an instance would free one by one.
    sys._clear_internal_caches()  # type: ignore[attr-defined]
    _fill_gaps()


def _all_objects() -> list[object]:
    found: list[object] = []
    # One bit for each address at which an object can start. A set would enlarge the heap for good.
    seen = bytearray(2 * _HEAP_END // 32)
    pending = gc.get_objects()
    while pending:
        value = pending.pop()
        index, bit = divmod(id(value) // 4, 8)
        if seen[index] >> bit & 1:
            continue

        seen[index] |= 1 << bit
        found.append(value)
        pending += (type(value), *gc.get_referents(value))
        if isinstance(value, dict):
            pending += dict.keys(value)
        elif isinstance(value, CodeType):
            pending += (value.co_consts, value.co_names, value.co_name, value.co_qualname, value.co_filename)
    return [value for value in found if sys.getrefcount(value) < 1 << 30]


def _fill_gaps() -> None:
    """Uses up the small gaps in the heap. An instance would scatter its objects over them, and copy a page for each."""
    fillers: list[object] = [None] * 60_000
    _kept.append(fillers)

    # These also overwrite freed memory, because the snapshot omits only zeros.
    blocks = [bytes(_BLOCK_BYTES)]
    while id(blocks[-1]) < _HEAP_END:
        blocks.append(bytes(_BLOCK_BYTES))

    position = 0
    for size in (32_000, 8000, 2000, 1000, 480, 220, 100, 40, 8, 0):
        while position < len(fillers):
            fillers[position] = bytes(size) if size else object()
            position += 1
            if id(fillers[position - 1]) >= _HEAP_END:
                break


class _Reader:
    """Reads WebAssembly's binary format."""

    def __init__(self, data: memoryview) -> None:
        self._data = data

    def take(self, size: int) -> memoryview:
        taken, self._data = self._data[:size], self._data[size:]
        return taken

    def number(self) -> int:
        """Reads a LEB128 number that is not negative."""
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    def sections(self, wanted: int) -> Iterator["_Reader"]:
        self.take(_HEADER_BYTES)
        while self._data:
            kind = self.take(1)[0]
            content = self.take(self.number())
            if kind == wanted:
                yield _Reader(content)


def _segments(component: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Yields the address and the bytes of each data segment that has a constant address."""
    for module in _Reader(component).sections(_CORE_MODULE):
        for section in module.sections(_DATA):
            for _ in range(section.number()):
                mode = section.number()
                if mode == _PASSIVE:
                    section.take(section.number())
                    continue

                if mode != _ACTIVE or section.take(1)[0] != _I32_CONST:
                    raise ValueError("a data segment has no constant address")
                address = section.number()
                section.take(1)
                yield address, section.take(section.number())


def make_immortal(component: bytearray) -> None:
    segments = [*_segments(memoryview(component))]
    memory = bytearray(max(address + len(data) for address, data in segments))
    for address, data in segments:
        memory[address : address + len(data)] = data

    table = memory.index(_MARKER[::-1]) + len(_MARKER)
    (count,) = struct.unpack_from("<I", memory, table)
    for address in struct.unpack_from(f"<{count}I", memory, table + 4):
        if memory[address + 3] or not any(memory[address : address + 3]):
            raise ValueError(f"there is no reference count at the address {address}")
        memory[address + 3] = _IMMORTAL

    # A count that lies between two segments stays as it is, which only costs a page.
    for address, data in segments:
        data[:] = memory[address : address + len(data)]


if __name__ == "__main__":
    _file = Path(sys.argv[1])
    _component = bytearray(_file.read_bytes())
    make_immortal(_component)
    _file.write_bytes(_component)
