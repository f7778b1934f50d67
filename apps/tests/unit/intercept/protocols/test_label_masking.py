"""Labels hide values, and keep names."""

import pytest

from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.harness.base.log import redacting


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
        ("/bot123:AAH-SECRETT_x1/send", "/*:*/send"),
        ("key_x1-QWERTY_lock", "key_*_lock"),
        ("WP_2_POSTS:Shop_7_orderItems", "WP_*_POSTS:Shop_*_orderItems"),
        ("/cart;jsessionid=ABC:node/items", "/cart;*/items"),
        ("cache:/x?token=abc&next=/home/ann", "cache:/x?*"),
        ("auth:token=VALUE:hits", "auth:token=*:hits"),
        ('memo:{"user": "ann lee smith"}', "memo:*"),
        ("login:pass!word:tries", "login:*:tries"),
        ("to:jose\u0301.lee@example.com", "to:*"),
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


def test_known_secret_is_masked_before_its_parts() -> None:
    with redacting(lambda text: text.replace("correct-horse-9", "${TOKEN}")):
        assert mask_identifiers("/hooks/correct-horse-9/send") == "/hooks/*/send"
