"""Run a microbenchmark by name. `minimal`, `ten` and `health` are in blocks.py."""

import sys
from collections.abc import Callable, Sequence

from bench.micro import (
    blocks,
    charts,
    details,
    disk,
    epochs,
    headers,
    intake,
    medicines,
    policies,
    port,
    release,
    shares,
    tree,
    vitals,
)

BENCHMARKS: dict[str, Callable[[Sequence[str]], None]] = {
    "port": port.main,
    "policies": policies.main,
    "shares": shares.main,
    "release": release.main,
    "disk": disk.main,
    "headers": headers.main,
    "tree": tree.main,
    "epochs": epochs.main,
    "intake": intake.main,
    "charts": charts.main,
    "details": details.main,
    "vitals": vitals.main,
    "medicines": medicines.main,
}


def main() -> None:
    """Choose the benchmark by the first argument, and pass it the others."""
    name = sys.argv[1] if len(sys.argv) > 1 else ""
    chosen = BENCHMARKS.get(name)
    if chosen is not None:
        chosen(sys.argv[2:])
    else:
        blocks.main(sys.argv[1:])


if __name__ == "__main__":
    main()
