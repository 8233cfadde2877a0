"""With this folder in PYTHONPATH a program knows rules 1 only, as release 0.1.0 does."""

from importlib import import_module

vars(import_module("p2pledger.chain.block"))["PROTOCOL_VERSION"] = 1  # before other modules take it from there
vars(import_module("p2pledger.chain.block"))["FINAL_VERSION"] = 1
_known = import_module("p2pledger.health.protocol_versions").KNOWN
for _version in _known.keys() - {1}:
    del _known[_version]
