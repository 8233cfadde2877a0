"""Write the manifest and the files of a bulk export."""

from collections.abc import Iterable
from email.utils import formatdate
from typing import Any

import msgspec

from p2pledger.client.times import instant
from p2pledger.gateway.api.export_request import (
    NDJSON,
)
from p2pledger.gateway.api.responses.reply import HttpReply, headers_of
from p2pledger.gateway.export_terms import OUTCOMES, PROOFS
from p2pledger.gateway.operations.export_files import ExportFile, ExportManifest
from p2pledger.gateway.operations.export_jobs import Download
from p2pledger.gateway.urls import BaseUrls

_WITHHELD = {"Warning": '199 - "Records that you may no longer see have been left out of this file"'}


def file_reply(urls: BaseUrls, download: Download) -> HttpReply:
    """Return one file of an export, as NDJSON."""
    released = download.released
    data = released.document or b"\n".join((*(one.item.data for one in released.matches), b""))
    headers = headers_of(released) | ({} if download.is_whole else _WITHHELD)
    return HttpReply(urls.rewritten(data), headers, media_type=NDJSON[0])


def manifest_reply(urls: BaseUrls, job: str, manifest: ExportManifest, expires_s: int) -> HttpReply:
    """Return the list of a finished export's files."""
    return HttpReply(
        _manifest(urls, manifest, job), {"Expires": formatdate(expires_s, usegmt=True)}, "application/json"
    )


def _manifest(urls: BaseUrls, manifest: ExportManifest, job: str) -> bytes:
    def rows(files: Iterable[ExportFile]) -> list[dict[str, Any]]:
        return [{"type": one.type, "url": urls.url(("$export", job, one.name)), "count": one.count} for one in files]

    proofs = [{"url": row["url"], "count": row["count"]} for row in rows(_of(manifest, PROOFS))]
    return msgspec.json.encode(
        {
            "transactionTime": instant(manifest.started_ms),
            "request": manifest.request,
            "requiresAccessToken": True,
            "output": rows(one for one in manifest.files if one.type not in (PROOFS, OUTCOMES)),
            "error": rows(_of(manifest, OUTCOMES)),
            **({"extension": {"proofs": proofs}} if proofs else {}),
        }
    )


def _of(manifest: ExportManifest, kind: str) -> list[ExportFile]:
    return [one for one in manifest.files if one.type == kind]
