"""Run work in forked processes, which also shows that a store survives a fork."""

import multiprocessing
from contextlib import contextmanager

FORK = multiprocessing.get_context("fork")


@contextmanager
def forked(work, *arguments):
    """Run `work` in a child, which is killed when the block ends."""
    child = FORK.Process(target=work, args=arguments)
    child.start()
    try:
        yield child
    finally:
        child.kill()
        child.join()


def has_succeeded(child):
    child.join(120)
    return child.exitcode == 0
