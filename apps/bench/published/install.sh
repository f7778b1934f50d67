#!/bin/bash
# Usage: PUBLISHED=/absolute/directory apps/bench/published/install.sh [APPLICATION...]
# Installs each application, and saves its initial database as dump.sql. See README.md.
set -euo pipefail
: "${PUBLISHED:?set it to the absolute path of the directory to install into}"
SOURCE=$(dirname "$(realpath "$0")")
export SOURCE

install_python_packages() {
    python3 -m venv venv
    venv/bin/pip install -q --disable-pip-version-check "$@"
}

install_node_packages() {
    micromamba create -qy -p "$PWD/node" -c conda-forge nodejs=22 # It caches compiled code.
    PATH=$PWD/node/bin:$PATH npm install --prefix . --ignore-scripts --no-audit --no-fund --save-exact "$@"
}

# Runs the shell function $2 with a temporary server of the database $1.
with_database() {
    export -f "$2" dump_postgres
    python3 - "$@" <<'END'
import os, subprocess, sys, urllib.parse, weaklink

with weaklink.start({"system": {"services": {"db": sys.argv[1]}}}) as cluster:
    environment = {**os.environ, "DATABASE_URL": cluster.url("db")}
    url = urllib.parse.urlsplit(cluster.url("db"))
    environment.update(DB_PORT=str(url.port), DB_USER=url.username, DB_PASSWORD=url.password)
    status = subprocess.call(["bash", "-euc", sys.argv[2]], env=environment)
sys.exit(status)
END
}

dump_postgres() {
    pg_dump --no-owner --file dump.sql "$DATABASE_URL"
}

install_kinto() {
    local kinto=kinto==26.5.0
    install_python_packages $kinto 'sqlalchemy==2.0.44' zope.sqlalchemy==4.2 psycopg2-binary==2.9.13 pytest==9.2.0
    venv/bin/pip download -q --disable-pip-version-check --no-deps --no-binary kinto $kinto
    tar xf kinto-*.tar.gz --strip-components 2 --wildcards '*/tests/functional.py'
    with_database postgres seed_kinto
}

seed_kinto() {
    KINTO_STORAGE_URL=$DATABASE_URL KINTO_PERMISSION_URL=$DATABASE_URL \
        venv/bin/kinto migrate --ini "$SOURCE/kinto/kinto.ini"
    dump_postgres
}

install_pretalx() {
    install_python_packages pretalx==2025.2.2 django==5.2.20 celery==5.5.3 redis==7.1.1 \
        'psycopg[binary]==3.3.11' gunicorn==27.0.1
    with_database postgres seed_pretalx
}

seed_pretalx() {
    export PYTHONPATH=$SOURCE/pretalx DJANGO_SETTINGS_MODULE=settings PRETALX_DATA_DIR=$PWD/data PRETALX_DB_TYPE=postgresql
    venv/bin/python -m pretalx migrate -v 0
    venv/bin/python -c 'import django; django.setup(); import seed'
    dump_postgres
}

install_vendure() {
    install_node_packages @vendure/core@3.7.3 @vendure/email-plugin@3.7.3 pg@8.16.3
    with_database postgres seed_vendure
}

seed_vendure() {
    NODE_PATH=$PWD/node_modules NODE_COMPILE_CACHE=$PWD/cache node/bin/node "$SOURCE/vendure/main.js" seed
    dump_postgres
}

install_gitea() {
    micromamba create -qy -p "$PWD/package" -c conda-forge gitea=1.25.5
    with_database postgres seed_gitea
}

seed_gitea() {
    export GITEA_WORK_DIR=$PWD/data DB_HOST=127.0.0.1:$DB_PORT
    sh "$SOURCE/gitea/configure.sh"
    package/bin/gitea migrate
    for name in ann bob; do
        package/bin/gitea admin user create --admin --username $name --email $name@example.com --random-password \
            --must-change-password=false >/dev/null
    done
    package/bin/gitea admin user generate-access-token --username ann --scopes all --raw | tail -1 >token
    dump_postgres
}

install_wordpress() {
    apt-get download -q wordpress=6.1.17+dfsg1-0+deb12u1
    dpkg --extract wordpress_*.deb .
    ln -sfn usr/share/wordpress site
    cp "$SOURCE/wordpress/wp-config.php" site/
    with_database mariadb seed_wordpress
}

seed_wordpress() {
    php "$SOURCE/wordpress/seed.php"
    mariadb-dump -h 127.0.0.1 -P "$DB_PORT" -u "$DB_USER" -p"$DB_PASSWORD" --skip-add-locks --skip-disable-keys \
        weaklink >dump.sql
}

install_oscar() {
    install_python_packages 'django-oscar[sorl-thumbnail]==4.2.1' django==5.2.20 gunicorn==27.0.1 whitenoise \
        dj-database-url psycopg2-binary==2.9.13 playwright pytest==9.2.0
    with_database postgres seed_oscar
}

seed_oscar() {
    DJANGO_SETTINGS_MODULE=shop venv/bin/python "$SOURCE/oscar/seed.py"
    dump_postgres
}

install_parse() {
    install_python_packages requests pytest==9.2.0
    install_node_packages parse-server@9.12.0 nodemailer
    # Fills the cache of compiled code.
    NODE_COMPILE_CACHE=$PWD/cache node/bin/node -e 'require("parse-server"); require("nodemailer")'
}

for application in ${*:-kinto pretalx vendure gitea wordpress oscar parse}; do
    mkdir -p "$PUBLISHED/$application"
    cd "$PUBLISHED/$application"
    rm -f image.tar
    "install_$application"
done
