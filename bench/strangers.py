"""The released name of `python -m bench.unregistered_clients`."""

import runpy

if __name__ == "__main__":
    runpy.run_module("bench.unregistered_clients", run_name="__main__")
