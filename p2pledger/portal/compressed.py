"""Serve static files that the build has already compressed with Brotli, stored as NAME.br next to NAME."""

from contextlib import suppress

from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.responses import Response
from starlette.staticfiles import StaticFiles
from starlette.types import Scope


class CompressedFiles(StaticFiles):
    """Serves the Brotli copy of a file to clients that accept it, as all supported browsers do."""

    async def get_response(self, path: str, scope: Scope) -> Response:
        """Return the compressed file if possible, or else the plain one. Raises HTTPException as Starlette does."""
        if "br" in Headers(scope=scope).get("accept-encoding", "").replace(" ", "").split(","):
            with suppress(HTTPException):
                response = await super().get_response(f"{path}.br", scope)
                response.headers.update({"content-encoding": "br", "vary": "accept-encoding"})
                return response
        return await super().get_response(path, scope)
