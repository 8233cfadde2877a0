"""Put the cases first that reach most of the product for their CPU time, and write them to first_cases.txt.

python -m tests.privacy.ranking build/reach

The first seeds of each mode are measured once, into files of that folder, which several processes can share. Delete
the files of a mode after a change to its generator. Only the unchanged product is measured, so no defect has a say.
"""

import heapq
import json
import sys
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from tests.privacy import probes

_SCENE_SEEDS, _OTHER_SEEDS = 4, 32
_RANKED_S = 1200
_REPEAT_WORTH = 0.4
"""What an outcome is worth in each further case. A defect may show only with some of the data that reach it."""
_SCENE_WORTH = 300
"""What a scene is worth beside its outcomes. It combines them on purpose, in ways that no probe tells apart."""


@dataclass(frozen=True)
class Reach:
    cpu_s: float
    outcomes: Mapping[str, list[int]]
    """Checksums of outcomes: all under "", and those of each kind of request ("q:...") and of each outage ("o:...")."""


def ranked(cases: Mapping[str, Reach], scenes: Collection[str] = ()) -> Iterator[str]:
    """Yield the names of cases, always the one next that adds most to those before it, per CPU second."""
    features = {name: [(at, x) for at, some in one.outcomes.items() for x in some] for name, one in cases.items()}
    known = set().union(*features.values())
    # An outcome's kinds of request are worth 1 together, and so are its outages. Code that always runs counts no more.
    shares = Counter((at[:1], outcome) for at, outcome in known)
    worth = {(at, outcome): 1 / shares[at[:1], outcome] for at, outcome in known}
    for name in cases:
        if (mode := name.split()[0]) in scenes:
            features[name].append((mode, 0))
            worth[mode, 0] = _SCENE_WORTH

    def entry(name: str) -> tuple[float, str]:
        return -sum(map(worth.__getitem__, features[name])) / cases[name].cpu_s, name

    queue = sorted(map(entry, cases))
    while queue:
        best = entry(heapq.heappop(queue)[1])
        if queue and best > queue[0]:  # Gains only fall, so a stale entry is an upper bound.
            heapq.heappush(queue, best)
            continue
        for one in features[best[1]]:
            worth[one] *= _REPEAT_WORTH
        yield best[1]


def _measure(mode: str, seed: int) -> Reach:
    from tests.privacy.campaign import run_seed
    from tests.privacy.harness.play import Player
    from tests.privacy.report import explain

    seen, take = defaultdict[str, set[str]](set), Player.take

    async def take_and_note(player: Player, number: int, step: object) -> None:
        outages = ",".join(sorted(player.state.outages))
        seen[""] |= probes.SEEN
        probes.SEEN.clear()
        await take(player, number, step)
        for at in ("", f"q:{type(getattr(step, 'query', step)).__name__}", f"o:{outages}"):
            seen[at] |= probes.SEEN

    probes.SEEN.clear()
    start_s = time.process_time()
    with patch.object(Player, "take", take_and_note):
        result = run_seed(mode, seed)
    if result.new:
        raise SystemExit(explain(result))
    seen[""] |= probes.SEEN
    outcomes = {at: [zlib.crc32(one.encode()) for one in some] for at, some in seen.items()}
    return Reach(time.process_time() - start_s, outcomes)


def main(folder: Path) -> None:
    probes.install()
    from tests.privacy.campaign import FIRST_CASES, LONG_RUN  # This imports the product, which must get the probes.
    from tests.privacy.generators.cases import SCENES

    folder.mkdir(parents=True, exist_ok=True)
    counts = {mode: min(count, _SCENE_SEEDS if mode in SCENES else _OTHER_SEEDS) for mode, count in LONG_RUN.items()}
    runs = {f"{mode} {seed}": (mode, seed) for mode, count in counts.items() for seed in range(count)}
    for done, (name, run) in enumerate(runs.items(), 1):
        try:
            (folder / name).touch(exist_ok=False)
        except FileExistsError:
            continue
        (folder / name).write_text(json.dumps(vars(_measure(*run))))
        print(f"case {done} of {len(runs)} is measured", file=sys.stderr)
    if unfinished := [name for name in runs if not (folder / name).stat().st_size]:
        raise SystemExit(f"Unfinished: {', '.join(unfinished)}. If no other process has them, delete their files.")
    cases = {name: Reach(**json.loads((folder / name).read_text())) for name in runs}
    lines, spent_s = [], 0.0
    for name in ranked(cases, SCENES):
        lines.append(f"{name}\n")
        if (spent_s := spent_s + cases[name].cpu_s) > _RANKED_S:
            break
    FIRST_CASES.write_text("".join(lines))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
