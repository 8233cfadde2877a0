"""Where the built pages lie, and what to do without them."""

from importlib.util import find_spec
from pathlib import Path

from p2pledger.primitives.errors import ConfigError

ASSETS = Path(__file__).with_name("assets")


def require_pages(assets: Path = ASSETS) -> None:
    """Raises ConfigError naming what is missing to serve them."""
    if not (assets / "index.html").exists():
        raise ConfigError("the pages are not here: run 'make pages' in a checkout, or install a wheel that has them")
    if not all(map(find_spec, ("anycorn", "httpx2", "starlette"))):
        raise ConfigError("the pages need a web server: pip install 'p2pledger[gateway]'")
