"""The built-in label tables, as data files. Each names its source, date and licence."""

from importlib.resources import files


def shipped_text(name: str) -> str:
    """Return the content of one of these files."""
    return (files(__name__) / name).read_text("utf-8")
