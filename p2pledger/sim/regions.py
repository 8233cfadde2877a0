"""Measured round-trip times between ten cloud regions, and the presets that select some of them.

Results name a preset instead of copying its figures, so these figures must never change. Give newer measurements new
names.
"""

SOURCE = (
    "IBM Cloud's published average latency between its regions, 3 February to 3 March 2024 "
    "(github.com/ibm-cloud-docs/vpc, _include-segments/network-latency.md at commit 009bede4). "
    "The 2 ms within a region are our estimate: IBM reports 0.6 to 2.8 ms between the zones of one region"
)

RTT_MS: dict[str, tuple[int, ...]] = {
    "dallas": (2, 34, 32, 123, 113, 118, 149, 185, 142, 144),
    "toronto": (34, 2, 19, 92, 82, 107, 170, 215, 162, 130),
    "washington": (32, 19, 2, 98, 75, 87, 174, 215, 167, 119),
    "frankfurt": (123, 92, 98, 2, 12, 29, 242, 260, 237, 196),
    "london": (113, 82, 75, 12, 2, 26, 253, 272, 247, 186),
    "madrid": (118, 107, 87, 29, 26, 2, 268, 281, 260, 205),
    "osaka": (149, 170, 174, 245, 255, 268, 2, 124, 9, 293),
    "sydney": (185, 215, 214, 260, 271, 285, 124, 2, 117, 329),
    "tokyo": (141, 164, 167, 237, 246, 259, 9, 117, 2, 286),
    "sao-paulo": (145, 128, 120, 196, 185, 206, 292, 326, 285, 2),
}
"""The round-trip times from each region to all regions, in the order of the keys."""

PRESETS: dict[str, tuple[str, ...]] = {
    "europe": ("frankfurt", "london", "madrid"),
    "north-america": ("washington", "dallas", "toronto"),
    "transatlantic": ("washington", "frankfurt", "toronto", "london"),
    "five-continents": ("washington", "frankfurt", "tokyo", "sao-paulo", "sydney"),
    "ten-regions": (
        *("washington", "frankfurt", "tokyo", "sao-paulo", "sydney"),
        *("dallas", "london", "osaka", "toronto", "madrid"),
    ),
}
"""Each preset's regions, in the order in which nodes are assigned to them."""
