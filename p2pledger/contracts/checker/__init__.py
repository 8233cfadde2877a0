"""Check a program's types, compute each function's worst-case cost, and assemble the interpreter's closures.

The language has no `while` and no recursion, and every value has a largest size. One pass over the tree therefore
bounds the cost of every call, and no call can run out of steps. What this package accepts, and the steps that it
computes, are part of the protocol: language version 1 of protocol version 3, and language version 2 of protocol version
4. Whatever changes either for a released version needs a new language version.
"""

from p2pledger.contracts.checker.definitions import check

__all__ = ["check"]
