"""Labels hide values, and keep names."""

import pytest

from weaklink.harness.protocols.labels import mask_identifiers


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("/users/ann.o'neil+shop@mail.example.com/orders", "/users/*/orders"),
        ("limit:bob@example.org:login", "limit:*:login"),
        ("/users/ann.lee%40example.com/orders", "/users/*/orders"),
        ("/search/red%20shoes", "/search/*"),
        ("/wiki/na%CA%BBi", "/wiki/*"),
        ("/verify/eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.abc-def_gh/done", "/verify/*/done"),
        ("auth:YWxp/Y+UcGFzcw==:hits", "auth:*:hits"),
        ("/api/cursor/YWxpYUU=/next", "/api/cursor/*/next"),
        ("session_V1StGXR8_Z5jdHi6B-myT_lock", "session_*_lock"),
        ("sess:kQzXbRtLmPwAoVnEyHcUdG", "sess:*"),
        ("cache:https://admin:p@ss@db.example/a", "cache:https://*@db.example/a"),
        ("/v1/charges/ch_3MtwBwLkdIwHu7ix28a3tqPa", "/v1/charges/ch_*"),
        ("Job_5f2b8c9d0e1f2a3b4c5d6e7f", "Job_*"),
    ],
)
def test_value_is_masked_as_a_whole(text: str, expected: str) -> None:
    assert mask_identifiers(text) == expected


@pytest.mark.parametrize(
    "name",
    [
        "__EFMigrationsHistory",
        "/api/getUserByIdOrEmailAddress",
        "/@scope/package",
        "celery@worker",
        "status=paid",
        "django_celery_beat_periodictask",
        "/v2/honeyJarsAndSpoons",
    ],
)
def test_name_is_kept(name: str) -> None:
    assert mask_identifiers(name) == name
