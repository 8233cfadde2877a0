"""Atheris follows the branches of the code, decoder by decoder:
`python -m tests.generated.fuzz.guided MINUTES SEED NAME...`.

What is unsound is written down, and the search goes on. Inputs that led somewhere new stay in `build/fuzz/NAME`, where
the next turn begins. The modules are instrumented once, and each turn has a process of its own.
"""

import os
import sys
import time
from hashlib import sha256
from itertools import count, cycle
from pathlib import Path
from random import Random

import atheris

with atheris.instrument_imports(include=["p2pledger"], enable_loader_override=False):
    from tests.generated.fuzz.changes import changed
    from tests.generated.fuzz.decoders import decoders, found_for
    from tests.generated.fuzz.judging import INPUT_BYTES_MAX, Unsound, judge, little_memory, place_of

BUILD = Path("build") / "fuzz"
BROKEN = BUILD / "found"
TURN_S = 60
"""For one decoder; then it is the next one's turn."""


def main(minutes: float, seed: int, names: list[str]) -> int:
    """1 if a decoder was broken."""
    ends, turn_s = time.monotonic() + 60 * minutes, max(1, min(TURN_S, int(60 * minutes / len(names))))
    broken = False
    for number, name in zip(count(seed * 1_000_000), cycle(names)):
        if time.monotonic() >= ends:
            return int(broken)
        log = BUILD / f"{name}.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        child = os.fork()
        if not child:
            output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
            os.dup2(output, 1)
            os.dup2(output, 2)
            search(name, turn_s, number)
        _, status = os.waitpid(child, 0)
        lines = log.read_text(errors="replace").splitlines()
        unsound = [line for line in lines if line.startswith("UNSOUND")]
        if status and not unsound:  # of native code, or Atheris itself
            unsound = [f"UNSOUND {name} ended with status {status}, see {log}"]
        (runs,) = [line.split()[-1] for line in lines if "number_of_executed_units" in line] or ["?"]
        print(f"{name:24} {runs:>9} inputs, {len(unsound)} broke it", *unsound, sep="\n  ", flush=True)
        broken |= bool(unsound)
    return 0


def search(name: str, seconds: int, seed: int) -> None:
    """Ends the process."""
    decoder, known = decoders()[name], set[object]()
    samples = [*decoder.samples(), *found_for(name)]
    folder = BUILD / name
    for place in (folder, BROKEN):
        place.mkdir(exist_ok=True)
    for data in samples:
        (folder / sha256(data).hexdigest()[:16]).write_bytes(data)

    def try_one(data: bytes) -> None:
        try:
            judge(decoder, data)
        except Unsound as error:
            place = place_of(error)
            if place not in known:
                known.add(place)
                (BROKEN / f"{name}--{sha256(data).hexdigest()[:8]}").write_bytes(data)
                print(f"UNSOUND {error}", flush=True)

    def change(data: bytes, size: int, seed: int) -> bytes:
        random = Random(seed)
        if random.random() < 0.3:
            return bytes(atheris.Mutate(data, size))
        return changed(random, data, samples, decoder.syntax)[:size]

    options = [f"-max_total_time={seconds}", f"-seed={seed}", f"-max_len={INPUT_BYTES_MAX}", "-print_final_stats=1"]
    atheris.Setup([sys.argv[0], *options, "-timeout=60", "-verbosity=0", str(folder)], try_one, custom_mutator=change)
    with little_memory():
        atheris.Fuzz()


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]))
