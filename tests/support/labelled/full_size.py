"""`python -m tests.support.labelled.full_size FOLDER`: measure `labels build` on made-up releases of full size."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random

from tests.support.custodian import terminology_releases as releases
from tests.support.custodian.terminology_releases import FULL_NAME, IS_A, MENTAL, SYNONYM

COMMAND = "from p2pledger.cli.records.labels import labels; labels()"
RANDOM = Random(1)
WORDS = ["".join(RANDOM.choices("abcdefghilmnoprstu", k=RANDOM.randint(4, 11))) for _ in range(80_000)]
CONCEPTS, DRUGS, TERMS = 1_100_000, 400_000, 110_000


def name():
    return " ".join(WORDS[int(len(WORDS) ** RANDOM.random()) - 1] for _ in range(RANDOM.randint(2, 7)))


def code(number):
    return MENTAL if number == 0 else f"{number}1000001100"


def above(number):
    """Return an earlier concept of the same one of 16 hierarchies, of which one is sensitive."""
    return code(RANDOM.randrange(number // 16) * 16 + number % 16)


def write(folder):
    kinds = (("en", FULL_NAME), ("en", SYNONYM), ("en", SYNONYM), ("es", SYNONYM))
    links = ((IS_A, 1), (IS_A, 1), (IS_A, 0), ("127489000", 1), ("363698007", 1), ("363698007", 0))
    yield releases.snomed_release(
        folder / "snomed.zip",
        ((code(n), 1) for n in range(CONCEPTS)),
        ((code(n), *kind, name()) for n in range(CONCEPTS) for kind in kinds),
        ((code(n), kind, above(n), active) for n in range(16, CONCEPTS) for kind, active in links),
        (("447562003", code(n), "TRUE", "I10" if n % 16 else "F20") for n in range(300_000)),
        (("900000000000527005", code(n), above(n)) for n in range(16, 300_000)),
    )
    sources, relations = ("RXNORM", "MSH", "VANDF"), ("has_ingredient", "tradename_of", *["isa"] * 16)
    yield releases.rxnorm_release(
        folder / "rxnorm.zip",
        ((code(n), one, "SCD", n, name() if n % 16 else "clozapine") for n in range(DRUGS) for one in sources),
        ((code(n), one, above(n)) for n in range(16, DRUGS) for one in relations),
        ((code(n), f"{n:011}") for n in range(DRUGS)),
    )
    yield releases.loinc_release(
        folder / "loinc.zip",
        ((f"{n}-0", "CHEM" if n % 16 else "FERT", 1, name()) for n in range(TERMS)),
        german=((f"{n}-0", name()) for _ in range(10) for n in range(TERMS)),
    )


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    for path in write(folder):
        process = subprocess.Popen([sys.executable, "-c", COMMAND, "build", path, "--to", folder / "labels"])
        _, status, used = os.wait4(process.pid, 0)
        assert status == 0
        print(f"{path.name}: {used.ru_maxrss // 1024} MiB, {used.ru_utime + used.ru_stime:.0f} CPU seconds", flush=True)
