"""Serve the portal from its sources, and reload it whenever they change.

    web/serve.py ADDRESS [VITE OPTIONS]

ADDRESS is that of a running portal or staff console, such as the one that `make demo DEMO_ARGS=--pages` prints.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from build import SOURCES, node

VITE = "node_modules/vite/bin/vite.js"

if __name__ == "__main__":
    if not sys.argv[1:] or not sys.argv[1].startswith(("http://", "https://")):
        sys.exit(__doc__)
    if not (SOURCES / VITE).exists():
        sys.exit("the npm packages are missing: 'make pages' installs them")
    os.environ["PORTAL_ADDRESS"] = sys.argv[1]
    os.chdir(SOURCES)
    os.execv(node()[0], [node()[0], VITE, *sys.argv[2:]])  # noqa: S606 -- the wheel's Node.js
