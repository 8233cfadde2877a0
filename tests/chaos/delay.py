"""Holds back what leaves this network namespace until stdin ends: `python -m tests.chaos.delay MILLISECONDS`."""

import random
import sys

from bench.packet_delay import DelayLine, open_queue, serve

RULE = "OUTPUT -o eth0 -j NFQUEUE --queue-num 0 --queue-bypass"
"""Of iptables. While nobody serves the queue, packets pass as if there were none."""

if __name__ == "__main__":
    one_way_s = int(sys.argv[1]) / 1000
    queue = open_queue()
    print("ready", flush=True)
    serve(queue, DelayLine(one_way_s, one_way_s / 4, random.Random(0)))
