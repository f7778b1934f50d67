# Writes Gitea's configuration file from environment variables.
mkdir -p "$GITEA_WORK_DIR/custom/conf"
cat >"$GITEA_WORK_DIR/custom/conf/app.ini" <<END
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = ${ADDRESS:-127.0.0.1}
HTTP_PORT = ${PORT:-3000}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = postgres
HOST = $DB_HOST
NAME = postgres
USER = postgres
PASSWD = $DB_PASSWORD
[security]
INSTALL_LOCK = true
[service]
ENABLE_NOTIFY_MAIL = true
[mailer]
ENABLED = true
PROTOCOL = smtp
SMTP_ADDR = ${MAIL_HOST:-127.0.0.1}
SMTP_PORT = ${MAIL_PORT:-25}
FROM = gitea@example.com
[cron.update_checker]
ENABLED = false
; The remaining settings save CPU time.
[oauth2]
ENABLED = false
JWT_SIGNING_ALGORITHM = HS256
[indexer]
ISSUE_INDEXER_TYPE = db
[i18n]
LANGS = en-US
NAMES = English
END
