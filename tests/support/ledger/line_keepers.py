"""Line keepers with real executors and stores in memory, linked by hand, and logs made up for them."""

from collections import Counter, deque
from random import Random

from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import Parameters
from p2pledger.engine.events import Note, Now, Transmit, WriteLines
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.gossip import Router
from p2pledger.engine.lines.keeper import LineKeeper
from p2pledger.engine.lines.store import LineStore, loose_rows, verified_row
from p2pledger.engine.messages import HeaderRequest, LinesReply, LinesRequest, parse_message
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.timers import Timers
from p2pledger.execution.logs import line_key
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogHead, LogLine, line_hash
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.codec import encode
from p2pledger.sim.consortium import found
from p2pledger.state.view import NOTHING

LOGS = PatientLogs()
CONSORTIUM = found(4, Parameters(), rules=3)


def made_up(lengths, seed=1):
    """Return the lines of logs with these lengths, by the logs' names."""
    chance, logs = Random(seed), {}
    readers = [(chance.randbytes(32), chance.randbytes(16), chance.randbytes(16)) for _ in range(5)]
    for length in lengths:
        pid, previous, lines = chance.randbytes(16), bytes(32), []
        for number in range(1, length + 1):
            ids = chance.randbytes(32), chance.randbytes(16), *chance.choice(readers)
            line = LogLine(
                pid, number, previous, number, number, *ids, "TREAT", 0, "owner", None, (), (), 1, pid * 2, None
            )
            lines.append(encode(line))
            previous = line_hash(line)
        logs[state_keys.log_lines(pid)] = lines
    return logs


def rows_of(logs, without=(), *, is_packed=True):
    """Return the rows of a line store that has all lines but the (log, number) in `without`."""
    store = LineStore(LOGS, NOTHING)
    for log, lines in logs.items():
        for first in range(1, len(lines) + 1, 64):
            chunk = {
                at: line for at, line in enumerate(lines[first - 1 : first + 63], first) if (log, at) not in without
            }
            if is_packed and len(chunk) == len(lines[first - 1 : first + 63]):
                store.put_chunk(log, first, list(chunk.values()))
            else:
                store.changes |= loose_rows({line_key(log, at): line for at, line in chunk.items()})
    return store.changes | verified_row()


class Keeper:
    """One node. `alter` changes or drops what it sends, and `is_old` makes it behave like release 0.3.0."""

    def __init__(self, index, logs, rows):
        self.key, self.store = CONSORTIUM.nodes[index], MemoryStateStore()
        heads = {
            state_keys.log_head(log[1:]): encode(LogHead(len(lines), LOGS.hash(log, lines[-1])))
            for log, lines in logs.items()
        }
        first = genesis_flush(KNOWN, CONSORTIUM.founding)
        self.store.flush(replace(first, writes={**first.writes, **heads}, lines=rows))
        self.alter, self.is_old, self.notes = lambda message: message, False, []
        self.start()

    def start(self, now_ms=0):
        founding = CONSORTIUM.founding
        ledger = MemoryLedgerStore(founding.chain, founding.header.hash)
        self.executor = Executor(EpochConfigs(founding), KNOWN, ledger, self.store)
        self.router, self.timers = Router(founding.chain, self.key, founding.names, 0), Timers(Now(now_ms, 0))
        limit = RateLimit(self.timers)
        self.lines = LineKeeper(
            self.executor, self.router, self.timers, limit, lambda: founding.validators, lambda: True
        )
        self.writing = None

    def held(self, logs):
        """Return the lines that readers get, with None for each that is missing."""
        source = self.executor.line_source()
        return {log: [source(line_key(log, at + 1)) for at in range(len(lines))] for log, lines in logs.items()}


class Keepers:
    """Nodes that are all linked. A message takes one tick, and a write too."""

    TICK_MS = 5

    def __init__(self, logs, *rows):
        self.nodes = [Keeper(index, logs, one) for index, one in enumerate(rows)]
        self.now_ms, self.sent, self._flying = 0, Counter(), deque()
        self.link()

    def link(self):
        for node in self.nodes:
            for other in self.nodes:
                if other is not node:
                    node.router.link_up(other.router.me)
                    node.lines.on_link(other.router.me)

    def run(self, duration_ms, until=lambda: False, tick_ms=TICK_MS):
        """Return whether `until` came true in time."""
        for _ in range(duration_ms // tick_ms):
            self.now_ms += tick_ms
            flying, self._flying = self._flying, deque()
            for node in self.nodes:
                node.timers.now = Now(self.now_ms, 0)
                if node.writing is not None:
                    node.store.write_lines(node.writing)
                    node.writing = None
                    node.lines.on_written()
                for sender, target, message in flying:
                    if target == node.router.me and not (node.is_old and isinstance(message, HeaderRequest)):
                        assert not node.is_old or isinstance(message, LinesRequest | LinesReply), (
                            "it would drop the link"
                        )
                        self._perform(node, node.lines.hear(sender, message))
                self._perform(node, node.lines.due())
            if until():
                return True
        return False

    def _perform(self, node, effects):
        for effect in effects:
            if isinstance(effect, WriteLines):
                node.writing = effect.rows
            elif isinstance(effect, Note):
                node.notes.append(effect.name)
            elif isinstance(effect, Transmit):
                message = node.alter(parse_message(effect.transmission.body))
                if message is not None and not (node.is_old and isinstance(message, HeaderRequest)):
                    self.sent[type(message).__name__] += 1
                    self._flying += [
                        (node.router.me, to, parse_message(encode(message))) for to in effect.transmission.nodes
                    ]
