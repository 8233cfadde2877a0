"""`p2pledger` on a machine whose clock is two weeks behind: what is to begin in two weeks begins in a moment.

python -m tests.processes.node.earlier refound assemble …
"""

import time

from p2pledger.cli import main
from p2pledger.cli.common import clock

BEHIND_MS = 14 * 86_400_000 - 1_500

if __name__ == "__main__":
    clock.machine_ms = lambda: time.time_ns() // 1_000_000 - BEHIND_MS
    main.main()
