"""Pass labels along the relationships between a release's concepts."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from sys import intern

from p2pledger.health.fhir.sensitivity import Label


class Graph:
    """For each concept, the concepts that take its labels."""

    def __init__(self) -> None:
        self.heirs = defaultdict[str, list[str]](list)

    def add(self, source: str, heir: str) -> None:
        """Add an edge. A release has millions, so they share their strings."""
        self.heirs[intern(source)].append(intern(heir))


def reachable(starts: Iterable[str], *graphs: Graph) -> set[str]:
    """Return these concepts with their direct and indirect heirs."""
    found = set(starts)
    waiting = [*found]
    while waiting:
        code = waiting.pop()
        new = {heir for graph in graphs for heir in graph.heirs.get(code, ())} - found
        found |= new
        waiting += new
    return found


def inherited(seeds: Mapping[str, set[Label]], graphs: Sequence[Graph]) -> Iterator[tuple[str, Label]]:
    """Yield each concept with each label that it has from the seeds."""
    for label in {label for labels in seeds.values() for label in labels} - {"N"}:
        starts = (code for code, labels in seeds.items() if label in labels)
        yield from ((code, label) for code in reachable(starts, *graphs))


def of_ingredients(named: Mapping[str, set[Label]], graphs: Sequence[Graph]) -> Iterator[tuple[str, Label]]:
    """Yield each medicine with each label of its ingredients, given what `Roots.of_medicine` says about their names.

    What derives from an exception, such as a buprenorphine patch, is ordinary too, unless its own name says otherwise.
    """
    excepted = reachable((code for code, labels in named.items() if labels == {"N"}), *graphs)
    for code, label in inherited(named, graphs):
        if code not in excepted or label in named.get(code, ()):
            yield code, label


def of_narrowest_roots(below: Mapping[str, set[str]], roots: Mapping[str, set[Label]]) -> dict[str, set[Label]]:
    """Label the concepts below each root, leaving to a narrower root those that are below it too."""
    labels = defaultdict[str, set[Label]](set)
    for root, members in below.items():
        narrower = (theirs for other, theirs in below.items() if other in members and root not in theirs)
        for code in members.difference(*narrower):
            labels[code] |= roots[root]
    return labels
