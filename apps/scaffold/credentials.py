"""Derive the credentials of a plan from the security schemes of an OpenAPI document."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlsplit

from msgspec import Struct, field

from weaklink.apps.scaffold.document import OpenApiDocument, as_mapping
from weaklink.apps.scaffold.endpoints import Endpoint, Request
from weaklink.apps.scaffold.schemas import BLANK, escape_literal, to_snake_case

_LOGIN_PATH = re.compile(r"(log-?in|sign-?in|token|auth|authenticate|session)s?/?$", re.IGNORECASE)
_USER_FIELD = re.compile(r"(^|_)(user|username|user_name|email|login|identifier|identity|name)$")
_TOKEN_FIELDS = ("access_token", "token", "access", "jwt", "auth_token", "id_token", "key")


class PlanCredentials(Struct):
    """What a plan sends to authenticate its requests.

    Attributes:
        variables: A description of each environment variable that the user must supply, by name.
        headers: The headers to add to each request.
        query: The `name=value` pairs to add to each URL.
        login: The plan's login step, or None.
        notes: Comments for the user.
    """

    variables: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    query: list[str] = field(default_factory=list)
    login: Request | None = None
    notes: list[str] = field(default_factory=list)

    def add_blank(self, variable: str, description: str) -> str:
        """Declare a variable, and return the text that refers to it in a plan."""
        self.variables[variable] = description
        return f"${{{variable}:-{BLANK}}}"

    def authenticate(self, request: Request) -> Request:
        """Return a copy of a request, whose first key is its method, with the credentials."""
        method, url = next(iter(request.items()))
        if self.query:
            url += ("&" if "?" in url else "?") + "&".join(self.query)
        headers = {**request.get("headers", {}), **self.headers}
        return {**request, method: url} | ({"headers": headers} if headers else {})


def find_credentials(
    document: OpenApiDocument, endpoints: Sequence[Endpoint], enabled: Sequence[Endpoint]
) -> PlanCredentials:
    """Return blanks for the security requirement that most of the `enabled` endpoints accept.

    `endpoints` are all those of the document, among which there may be one for logging in.
    """
    schemes = {name: document.resolve(scheme) for name, scheme in document.security_schemes.items()}
    counts = Counter(
        names
        for endpoint in enabled
        for names in endpoint.security
        if names and set(names) <= schemes.keys()
    )
    chosen = min(
        counts,
        key=lambda names: (-counts[names], len(names), _rank_scheme(schemes[names[0]])),
        default=(),
    )

    credentials = PlanCredentials()
    for name in chosen:
        _add_scheme(credentials, name, schemes[name], endpoints)
    if not schemes:  # A login operation shows that the server needs credentials all the same.
        logins = [
            endpoint
            for endpoint in endpoints
            if re.search("(log|sign)-?in", endpoint.path, re.IGNORECASE)
        ]
        if _add_login(credentials, logins, needs_token=True):
            credentials.headers["Authorization"] = "Bearer {login.token}"
        else:
            _add_login(credentials, logins, needs_token=False)
    if unused := [name for name in schemes if name not in chosen]:
        credentials.notes.append(f"Security schemes that this plan omits: {', '.join(unused)}.")
    return credentials


def _rank_scheme(scheme: Mapping[str, Any]) -> int:
    """Order security schemes so that those that are easiest to fill in come first.

    Each run starts a new system. Its passwords can be configured, but its tokens are often random.
    """
    if _find_token_url(scheme):
        return 0
    if scheme.get("type") == "apiKey":
        return 3 if scheme.get("in") == "header" else 4
    return {"basic": 1, "bearer": 2}.get(str(scheme.get("scheme", scheme.get("type"))).lower(), 5)


def _find_token_url(scheme: Mapping[str, Any]) -> str:
    """Return the URL of a scheme's OAuth 2 password flow, or "" if it has none."""
    flows = as_mapping(scheme.get("flows")) or {str(scheme.get("flow")): scheme}  # Swagger 2.0.
    return str(as_mapping(flows.get("password")).get("tokenUrl") or "")


def _add_scheme(
    credentials: PlanCredentials,
    name: str,
    scheme: Mapping[str, Any],
    endpoints: Sequence[Endpoint],
) -> None:
    """Add the headers, variables or login step that one security scheme requires."""
    kind = str(scheme.get("scheme") or scheme.get("type")).lower()
    if description := scheme.get("description"):
        credentials.notes.append(f"Security scheme {name}: {description}")
    if scheme.get("type") == "apiKey":
        _add_api_key(credentials, scheme, endpoints)
    elif kind == "basic":
        value = credentials.add_blank("API_BASIC_TOKEN", "USER:PASSWORD in Base64")
        credentials.headers["Authorization"] = f"Basic {value}"
    elif kind not in ("bearer", "oauth2", "openidconnect"):
        credentials.notes.append(f"The security scheme {name} needs a workload in Python.")
    elif (url := _find_token_url(scheme)) and not re.match(r"\w*:?//", url):
        path = "/" + urlsplit(url).path.lstrip("./")
        base_path = next(
            (endpoint.base_path for endpoint in endpoints if endpoint.path == path), ""
        )
        form = {"grant_type": "password"} | _add_login_blanks(credentials, "username", "password")
        capture = {"token": "access_token"}
        credentials.login = {"post": base_path + quote(path), "form": form, "capture": capture}
        credentials.headers["Authorization"] = "Bearer {login.token}"
    elif _add_login(credentials, endpoints, needs_token=True):
        credentials.headers["Authorization"] = "Bearer {login.token}"
    else:
        token = credentials.add_blank("API_TOKEN", "a bearer token")
        credentials.headers["Authorization"] = f"Bearer {token}"


def _add_api_key(
    credentials: PlanCredentials, scheme: Mapping[str, Any], endpoints: Sequence[Endpoint]
) -> None:
    name = str(scheme.get("name"))
    location = scheme.get("in")
    if location == "cookie" and _add_login(credentials, endpoints, needs_token=False):
        return
    variable = "API_" + to_snake_case(name).upper().removeprefix("X_").removeprefix("API_")
    if not re.search("API_KEY|TOKEN", variable):  # The name must mark the value as a secret.
        variable += "_TOKEN"
    part = "query parameter" if location == "query" else location
    value = credentials.add_blank(variable, f"the whole value of the {part} {name}")
    if location == "query":
        credentials.query.append(f"{quote(name)}={value}")
    elif location == "cookie":
        credentials.headers["Cookie"] = f"{escape_literal(name)}={value}"
    else:
        credentials.headers[escape_literal(name)] = value


def _add_login(
    credentials: PlanCredentials, endpoints: Sequence[Endpoint], *, needs_token: bool
) -> bool:
    """Add a login step if an endpoint takes a user and a password. Return whether one does."""
    for endpoint in endpoints:
        if endpoint.method != "post" or endpoint.path_parameters or endpoint.is_deprecated:
            continue
        if not (body := endpoint.body):
            continue

        fields = {to_snake_case(name): name for name in body.schema["properties"]}
        users = [name for snake_name, name in fields.items() if _USER_FIELD.search(snake_name)]
        users.sort(key=lambda name: name not in body.schema["required"])
        received = {to_snake_case(path[-1]): path for path in endpoint.response_fields}
        token = next((received[name] for name in _TOKEN_FIELDS if name in received), None)
        is_login = _LOGIN_PATH.search(endpoint.path) and users and "password" in fields
        if is_login and body.key in ("json", "form") and (token or not needs_token):
            credentials.login = {
                "post": endpoint.base_path + endpoint.path,
                body.key: _add_login_blanks(credentials, users[0], fields["password"]),
            }
            if token and needs_token:
                credentials.login["capture"] = {"token": ".".join(token)}
            return True
    return False


def _add_login_blanks(credentials: PlanCredentials, user: str, password: str) -> dict[str, str]:
    return {
        user: credentials.add_blank("API_USER", f"the {user} of an account that can log in"),
        password: credentials.add_blank("API_PASSWORD", "the password of that account"),
    }
