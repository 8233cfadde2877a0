"""Build the npm package `p2pledger` from src/client and the parts of src/core that it uses: `make npm-package`.

    web/pack.py FOLDER     write p2pledger-VERSION.tgz into the folder, and print its path

`web/build.py --with-tests` installs the tools.
"""

import json
import re
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from build import SOURCES, node, run

# isort: split
from p2pledger import __version__

PACKAGE = SOURCES / "client"
BUNDLER = "node_modules/rolldown/bin/cli.mjs"
COMPILER = "node_modules/@typescript/native/bin/tsc"
DEPENDENCIES = ("@noble/ciphers", "@noble/curves", "@noble/hashes")
VERSION = re.sub(r"(?<=\d)\.?(dev|a|b|rc)(\d+)$", r"-\1.\2", __version__)
"""The Python package's version as npm writes it: 0.4.0.dev0 becomes 0.4.0-dev.0."""


def _write_declarations(folder: Path) -> None:
    """Write the types. Their imports get the extension without which Node.js's module resolution finds nothing."""
    run(COMPILER, "--project", PACKAGE, "--outDir", folder / "types")
    for file in (folder / "types").rglob("*.d.ts"):
        text = re.sub(r"""((?:from |import\()(['"])\.[^'"]*)\2""", r"\1.js\2", file.read_text("utf-8"))
        file.write_text(text, "utf-8")


def _write_manifest(folder: Path) -> None:
    """Write package.json, with the versions of the dependencies that the portal is tested with."""
    pinned = json.loads((SOURCES / "package.json").read_text("utf-8"))["dependencies"]
    manifest = json.loads((PACKAGE / "package.json").read_text("utf-8"))
    manifest |= {"version": VERSION, "dependencies": {name: pinned[name] for name in DEPENDENCIES}}
    (folder / "package.json").write_text(json.dumps(manifest, indent=2) + "\n", "utf-8")


def pack(destination: Path) -> Path:
    """Build the package into a folder, and return the path of its archive."""
    if not (SOURCES / COMPILER).exists():
        sys.exit(f"the tools are missing: run '{sys.executable} {SOURCES / 'build.py'} --with-tests'")
    destination.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        run(BUNDLER, "--config", PACKAGE / "rolldown.config.js", "--file", folder / "index.js")
        _write_declarations(folder)
        _write_manifest(folder)
        for file in (PACKAGE / "README.md", SOURCES.parent / "LICENSE"):
            shutil.copy(file, folder)
        run(node()[1], "pack", folder, "--pack-destination", destination.resolve(), "--loglevel=warn")
    return destination / f"p2pledger-{VERSION}.tgz"


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.stdout.write(f"{pack(Path(sys.argv[1]))}\n")
