"""The released name of `python -m bench.catch_up`."""

import runpy

if __name__ == "__main__":
    runpy.run_module("bench.catch_up", run_name="__main__")
