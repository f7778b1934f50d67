"""Find the next page of an HTTP response."""

from __future__ import annotations

import httpx

from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.clients.request_rendering import format_text
from weaklink.harness.clients.requests import NextPage
from weaklink.harness.clients.response import ServiceResponse


def find_next_url(
    options: NextPage | None, raw: httpx.Response, page: ServiceResponse
) -> httpx.URL | None:
    """Return the URL of the page after `page`, or None if it is the last.

    Without `options`, the Link header names it, as in RFC 8288.
    """
    if options:
        try:
            value = page.select(options.path)
        except PathNotFoundError:
            return None
        if not value:
            return None
        if options.parameter:
            return raw.url.copy_set_param(options.parameter, format_text(value))
        return raw.url.join(format_text(value))
    if link := raw.links.get("next"):
        return raw.url.join(link["url"])
    return None
