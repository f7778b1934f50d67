"""Infer what an endpoint does from its path, summary, operation ID and response statuses."""

from __future__ import annotations

import re

from weaklink.apps.scaffold.endpoints import PATH_PARAMETER, Endpoint
from weaklink.apps.scaffold.schemas import to_snake_case


def _compile_words(words: str) -> re.Pattern[str]:
    """Return a pattern that finds one of the words in snake case, with a regular ending."""
    return re.compile(f"(?:^|_)(?:{'|'.join(words.split())})(?:e?s|e?d)?(?=_|$)")


_CREATE = _compile_words("create add insert register upsert")
_STORE = _compile_words("set store save write")
_UPDATE = _compile_words("update modify modifies edit change patch rename approve")
_DESTROY = _compile_words(
    "cancel clear crash delete destroy disable drop erase flush kill leave log_?out prune purge "
    "reboot reload remove reset restart restore revoke shut_?down stop terminate truncate wipe"
)
_CREDENTIAL = _compile_words(
    "(?:api|access|secret|ssh|gpg|signing|deploy)_?key "
    "token session credential secret password log_?in"
)


def can_create(endpoint: Endpoint, *, is_item: bool) -> bool:
    """Return whether a POST or PUT probably creates a record.

    A request to a collection does, unless it is described as an update. A request to an item
    (`is_item`) needs evidence. Some APIs respond to an update with 201, so that status is not
    enough if 404 is also documented, which suggests that the item must exist.
    """
    description = to_snake_case(endpoint.summary or endpoint.operation_id)
    if _CREATE.search(description):
        return True
    if is_item and "201" in endpoint.statuses and endpoint.statuses & {"200", "204"}:
        return True  # The statuses distinguish a new record from a replaced one.
    if _UPDATE.search(description):
        return False
    has_evidence = "201" in endpoint.statuses or bool(_STORE.search(description))
    return not is_item or (has_evidence and "404" not in endpoint.statuses)


def returns_list(endpoint: Endpoint) -> bool:
    """Return whether a GET returns several records."""
    description = to_snake_case(endpoint.summary or endpoint.operation_id)
    return endpoint.response["type"] == "array" or description.startswith("list_")


def manages_credentials(endpoint: Endpoint) -> bool:
    """Return whether the path names API keys, tokens, sessions or the like."""
    path = to_snake_case(PATH_PARAMETER.sub("", endpoint.path))
    # `/keys` may also belong to a key-value store.
    summary = to_snake_case(endpoint.summary) if path.endswith("keys") else ""
    return bool(_CREDENTIAL.search(f"{path}_{summary}"))


def is_destructive(endpoint: Endpoint) -> bool:
    """Return whether an endpoint may delete data or stop the server."""
    text = to_snake_case(f"{endpoint.path} {endpoint.summary} {endpoint.operation_id}")
    return endpoint.method == "delete" or bool(_DESTROY.search(text))


def is_routine(endpoint: Endpoint) -> bool:
    """Return whether an endpoint should succeed and be harmless when it is called repeatedly.

    A write without a body is usually an administrative command.
    """
    return (
        any(status.startswith("2") for status in endpoint.statuses)
        and (endpoint.method == "get" or endpoint.body is not None)
        and not (endpoint.is_deprecated or manages_credentials(endpoint))
        and not is_destructive(endpoint)
    )
