"""Locate the portal's built files, and check that everything needed to serve them is installed."""

from importlib.util import find_spec
from pathlib import Path

from p2pledger.extras import how_to_install
from p2pledger.home.paths import exists
from p2pledger.moved import names_of
from p2pledger.primitives.errors import ConfigError

ASSETS = Path(__file__).with_name("assets")


def require_portal(assets: Path = ASSETS) -> None:
    """Raise ConfigError, naming what is missing, unless the portal is built and a web server is installed."""
    if not exists(assets / "index.html"):
        raise ConfigError("the portal is not built: run 'make pages' in a checkout, or install a wheel that has it")
    if not all(map(find_spec, ("anycorn", "httptools", "httpx2", "starlette"))):
        raise ConfigError(f"the portal needs a web server: {how_to_install('gateway')}")


__getattr__ = names_of(__name__)
