"""Variables, fields and headers share one list of secret names."""

from __future__ import annotations

import pytest

from weaklink.harness.base.secret_names import is_secret_field, is_secret_variable

SECRETS = """
    SESSION_ID BEARER passphrase signing_key PGPASSWORD passwd accessToken X-API-Key private_key
    client_secret credentials csrf xsrf sid jwt auth authorization cookie salt DB_PASS MYSQL_PWD
    GITHUB_PAT ADMIN_PW SENTRY_DSN SLACK_WEBHOOK
"""


@pytest.mark.parametrize("name", SECRETS.split())
def test_name_is_secret_everywhere(name: str) -> None:
    assert is_secret_variable(name) and is_secret_field(name)


@pytest.mark.parametrize("name", ["KEYS", "author", "PATH", "PWD", "bypass", "SESSION_TIMEOUT"])
def test_similar_name_is_not_secret(name: str) -> None:
    assert not is_secret_variable(name) and not is_secret_field(name)


@pytest.mark.parametrize("name", ["key", "idempotency_key", "token_type", "webhook_id"])
def test_field_with_ordinary_data_stays_readable(name: str) -> None:
    assert is_secret_variable(name) and not is_secret_field(name)
