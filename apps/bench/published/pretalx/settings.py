"""Django settings for pretalx. Its update check is a cron job, which the plan does not run."""

import os
from urllib.parse import urlsplit

from pretalx.settings import *  # noqa: F403
from pretalx.settings import DATABASES, STORAGES

_url = urlsplit(os.environ["DATABASE_URL"])
DATABASES["default"].update(
    NAME="postgres", HOST=_url.hostname, PORT=_url.port, USER=_url.username, PASSWORD=_url.password
)
SECRET_KEY = "only-for-tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
STORAGES["staticfiles"] = {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}
