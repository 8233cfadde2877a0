"""Search files and the memory of running processes for secrets that must not be there."""

import mmap
import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

_REGION = re.compile(r"([0-9a-f]+)-([0-9a-f]+) (\S+) \S+ \S+ \S+\s*(.*)")
_CHUNK_BYTES = 16 * 1024 * 1024
_OVERLAP_BYTES = 4096
"""The overlap between chunks of memory. It must exceed the length of any search string."""


def files_with(folders: Iterable[Path], needles: Collection[bytes]) -> set[Path]:
    """Return the files in or below these folders that contain any of the given byte strings."""
    return {path for folder in folders for path in folder.rglob("*") if path.is_file() and _contains(path, needles)}


def _contains(path: Path, needles: Collection[bytes]) -> bool:
    if not path.stat().st_size:
        return False
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return any(data.find(needle) >= 0 for needle in needles)


def memory_has(pid: int, needles: Collection[bytes]) -> list[bool]:
    """Return, for each of the given byte strings, whether a process's writable memory contains it.

    Memory-mapped LMDB files are skipped, because the file search covers them. Raises OSError if the memory may not be
    read.
    """
    found = [False] * len(needles)
    for chunk in _memory(pid):
        for place, needle in enumerate(needles):
            found[place] = found[place] or needle in chunk
    return found


def _memory(pid: int) -> Iterator[bytes]:
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for start, end in _regions(pid):
            for at in range(start, end, _CHUNK_BYTES - _OVERLAP_BYTES):
                try:
                    memory.seek(at)
                    yield memory.read(min(_CHUNK_BYTES, end - at))
                except OSError:
                    break  # the region has been unmapped, or belongs to the kernel


def _regions(pid: int) -> Iterator[tuple[int, int]]:
    """Yield the address ranges that are readable and writable, except those of LMDB files."""
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        match = _REGION.match(line)
        if match is not None and match[3].startswith("rw") and not match[4].endswith(".mdb"):
            yield int(match[1], 16), int(match[2], 16)
