"""A client for GitHub's REST API, which repeats the requests that fail for a passing reason.

A request that still fails after the last of RETRY_DELAYS_S makes `weaklink github` fail.

Source: docs.github.com, "Rate limits for the REST API".
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import httpx

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.manual import locate_page

RETRY_DELAYS_S = (1, 4, 16)
RATE_LIMIT_DELAY_S = 60  # If GitHub does not say how long to wait.
MAX_DELAY_S = 120  # A job pays for the time that it waits.


class GitHubClient:
    """A client for the job's repository.

    The constructor raises UserError unless GITHUB_REPOSITORY and GITHUB_TOKEN are set.
    """

    def __init__(self) -> None:
        for name in ("GITHUB_REPOSITORY", "GITHUB_TOKEN"):
            if not os.environ.get(name):
                message = f"--upload-images and --issues need the environment variable {name}"
                raise UserError(f"{message}: see {locate_page('docs/nightly.md')}")
        api_url = os.environ.get("GITHUB_API_URL", "https://api.github.com")
        self._http = httpx.Client(
            base_url=f"{api_url}/repos/{os.environ['GITHUB_REPOSITORY']}/",
            headers={
                "Authorization": f"Bearer {os.environ['GITHUB_TOKEN']}",
                "Accept": "application/vnd.github+json",
            },
            timeout=60,
        )

    def request(
        self, path: str, *, find_applied: Callable[[], Any] | None = None, **body: Any
    ) -> Any:
        """Call the API at `path`, and return the decoded JSON response.

        Args:
            path: The URL, relative to that of the repository.
            find_applied: Returns what an earlier attempt has created, if anything. A request that
                gets a server error or no reply may have been applied.
            **body: The JSON body of a POST request. Without any, the request is a GET.

        Raises:
            InfrastructureError: If the request is refused, or keeps failing.
        """
        delays = iter(RETRY_DELAYS_S)
        while True:
            delay: float | None = next(delays, None)
            try:
                response = self._http.request("POST" if body else "GET", path, json=body or None)
                if response.is_success:
                    return response.json()
            except (httpx.HTTPError, ValueError) as error:
                problem = f"the request to GitHub failed: {error}"
            else:
                problem = _describe_refusal(path, response)
                delay = delay and _choose_delay_s(response, delay)
            if delay is None or delay > MAX_DELAY_S:
                raise InfrastructureError(problem, code=ErrorCode.GITHUB_REQUEST_FAILED)
            time.sleep(delay)
            if find_applied and (created := find_applied()):
                return created

    def close(self) -> None:
        self._http.close()


def _is_rate_limit(response: httpx.Response) -> bool:
    if response.status_code == HTTPStatus.FORBIDDEN:
        return "retry-after" in response.headers or "rate limit" in response.text.lower()
    return response.status_code == HTTPStatus.TOO_MANY_REQUESTS


def _choose_delay_s(response: httpx.Response, usual_s: float) -> float | None:
    """Return how long to wait before repeating a request, or None if that would not help."""
    if not _is_rate_limit(response):
        return usual_s if response.is_server_error else None
    headers = response.headers
    if headers.get("retry-after", "").isdecimal():
        return int(headers["retry-after"])
    reset = headers.get("x-ratelimit-reset", "")
    if headers.get("x-ratelimit-remaining") == "0" and reset.isdecimal():
        return max(usual_s, int(reset) - time.time())
    return RATE_LIMIT_DELAY_S


def _describe_refusal(path: str, response: httpx.Response) -> str:
    answer = f"GitHub returned {response.status_code}: {response.text[:200]}"
    is_about_issues = path.startswith("issues")
    if _is_rate_limit(response):
        return f"the job has sent too many requests. {answer}"
    if response.status_code == HTTPStatus.FORBIDDEN:
        permission = "issues" if is_about_issues else "contents"
        return f"this requires the permission `{permission}: write`. {answer}"
    if response.status_code == HTTPStatus.GONE and is_about_issues:
        return f"issues are turned off in the repository's settings. {answer}"
    return answer
