"""Type-check the portal's sources and run its tests, which share their test vectors with the Python code."""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from build import run

os.environ["PYTHON"] = sys.executable
run("--input-type=module", "--eval", "(await import('./i18n.ts')).writeModules()")
run("node_modules/typescript/bin/tsc", "--noEmit")
run("node_modules/svelte-check/bin/svelte-check", "--threshold", "error")
run("node_modules/vitest/vitest.mjs", "run", "--testTimeout=60000")
