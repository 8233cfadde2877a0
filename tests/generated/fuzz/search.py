"""A short search that runs everywhere and is the same for the same seed.

Inputs that are refused where none was refused before stay, and others are made of them. This sees into msgspec, too,
whose words tell how far it came; `make fuzz` looks at the branches of the code instead, for as long as it may.
"""

from random import Random

from tests.generated.fuzz.changes import changed
from tests.generated.fuzz.decoders import found_for
from tests.generated.fuzz.judging import Decoder, Place, judge, little_memory


def search(decoder: Decoder, runs: int, seed: int) -> int:
    """At how many places so many inputs were refused. Raises Unsound."""
    random = Random(f"{decoder.name} {seed}")
    pool = [*decoder.samples(), *found_for(decoder.name)]
    places: set[Place] = set()
    with little_memory():
        for _ in range(runs):
            data = changed(random, random.choice(pool), pool, decoder.syntax)
            place = judge(decoder, data)
            if place not in places:
                places.add(place)
                pool.append(data)
    return len(places)
