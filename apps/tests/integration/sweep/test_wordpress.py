"""A sweep of a large PHP application starts with its writes, although many reads precede them."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.main import main

WORDPRESS = Path(os.environ.get("WORDPRESS_DIR", "/usr/share/wordpress"))
pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(
        not (WORDPRESS.is_dir() and shutil.which("php") and shutil.which("mariadb")),
        reason="needs php-cli, php-mysql, mariadb-server, and wordpress or $WORDPRESS_DIR",
    ),
]
CONFIG = """<?php
foreach (["DB_HOST", "DB_USER", "DB_PASSWORD"] as $name) define($name, getenv($name));
define("DB_NAME", "weaklink");
define("WP_SITEURL", "http://localhost");
define("DISABLE_WP_CRON", true);
function wp_notify_moderator() { return true; }  // It would query DNS.
function wp_mail() { return true; }
require_once ABSPATH . "wp-includes/plugin.php";
add_filter("pre_http_request", fn() => new WP_Error("offline"));
add_filter("comment_flood_filter", "__return_false", 99);
$table_prefix = "wp_";
require_once ABSPATH . "wp-settings.php";
"""
INSTALL = """<?php
define("WP_INSTALLING", true);
require "wp-load.php";
require "wp-admin/includes/upgrade.php";
if (!is_blog_installed()) wp_install("Blog", "admin", "admin@example.com", false);
"""
BLOG = {
    "command": ["sh", "-c", "php install.php && exec php -S {address}:{client}"],
    "cwd": ".",
    "environment": {
        "DB_HOST": "{db_host}:{db_port}",
        "DB_USER": "{db_user}",
        "DB_PASSWORD": "{db_password}",
    },
}
FORM = {"comment_post_ID": 1, "author": "Ann", "email": "ann@example.com", "comment": "{id=unique}"}
PLAN = {
    "driver": "live",
    "rate": 2,
    "concurrency": 1,
    "system": {"services": {"db": {"galera": {}}, "blog": BLOG}, "timeout": "60s"},
    "workload": {
        "operations": {"add": {"post": "/wp-comments-post.php", "form": FORM, "ok_on": 302}}
    },
    "properties": [
        {
            "name": "comments stay",
            "eventually": {
                "sql": "select cast(comment_content as int) from wp_comments where comment_ID > 1",
                "expect": {"contains_each": "{add.id}"},
            },
        }
    ],
}


def test_insert_of_a_comment_is_among_the_first_five_steps(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    site = shutil.copytree(WORDPRESS, tmp_path / "site", symlinks=True)
    (site / "wp-config.php").unlink(missing_ok=True)
    (site / "wp-config.php").write_text(CONFIG)
    (site / "install.php").write_text(INSTALL)
    monkeypatch.chdir(site)
    (plan := tmp_path / "blog.yaml").write_text(json.dumps(PLAN))

    assert main(["sweep", str(plan), "--list", "--time-limit", "10s"]) == EXIT_OK
    labels = re.findall(r"(?:[A-Z]{3,} )+\S+|\bconnect\b", capsys.readouterr().out)
    assert "INSERT INTO wp_comments" in list(dict.fromkeys(labels))[:5]
