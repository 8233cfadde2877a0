"""Fail if the last build used a crate that Cargo.toml does not pin to that exact version. `make native` runs this."""

import sys
import tomllib
from pathlib import Path

HERE = Path(__file__).parent


def pinned() -> set[tuple[str, str]]:
    """Return the name and version requirement of every crate that Cargo.toml lists, and of the extension itself."""
    manifest = tomllib.loads((HERE / "Cargo.toml").read_text())
    listed = manifest["dependencies"] | manifest["target"]["cfg(any())"]["dependencies"]
    pins = {(manifest["package"]["name"], "=" + manifest["package"]["version"])}
    for name, entry in listed.items():
        pins.add((name, entry) if isinstance(entry, str) else (entry.get("package", name), entry["version"]))
    return pins


def resolved() -> set[tuple[str, str]]:
    """Return the name and exact version of every crate that Cargo resolved."""
    lock = tomllib.loads((HERE / "Cargo.lock").read_text())
    return {(crate["name"], "=" + crate["version"]) for crate in lock["package"]}


if __name__ == "__main__":
    if unpinned := sorted(resolved() - pinned()):
        sys.exit("review these crates and pin them in native/Cargo.toml: " + ", ".join(map(" ".join, unpinned)))
