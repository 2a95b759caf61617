#!/usr/bin/env bash
# Runs a MariaDB server (or the MySQL binary that DISTLOCK_MYSQLD names) in the folder $1 until
# stdin closes, so the server stops however the test that started it ends. The server listens on
# $1/socket, logs every statement to $1/statements, and is started again after a SHUTDOWN.
#
# `root` signs in without a password. If $2 is 0, commits are not flushed to disk. Unless $3 is empty,
# the server also listens on that port, on 127.0.0.1 only. Further arguments are its options.
set -euo pipefail
folder=$1
options=("${@:4}")

server=${DISTLOCK_MYSQLD:-$(command -v mariadbd || command -v /usr/sbin/mariadbd)} || {
    echo "mariadbd is missing: these tests need it; install it with apt-get install mariadb-server-core" >&2
    exit 1
}
# On startup a server removes all temporary tables in its tmpdir, even those of other servers.
mkdir "$folder/temporary"
settings=(--no-defaults --datadir="$folder/data" --tmpdir="$folder/temporary" --innodb-buffer-pool-size=32M "--innodb-flush-log-at-trx-commit=$2")
# The server refuses to run as root unless told so.
[ "$(id -u)" -ne 0 ] || settings+=(--user=root)

if [ -n "${DISTLOCK_MYSQLD:-}" ]; then
    if [ -n "${DISTLOCK_MYSQL_DATA:-}" ]; then
        # Setting up a data folder takes MySQL ten times as long as a start.
        cp -R "$DISTLOCK_MYSQL_DATA" "$folder/data"
    else
        "$server" "${settings[@]}" --initialize-insecure >&2
    fi
    # Each server needs an id of its own, and its own certificates would switch TLS on.
    rm -f "$folder"/data/{auto.cnf,ca*.pem,server*.pem}
    # The X protocol would listen on a fixed port and socket.
    settings+=(--mysqlx=OFF --auto-generate-certs=OFF --performance-schema=OFF)
else
    settings+=(--innodb-log-file-size=4M)
    mkdir "$folder/data"
    # Does the work of mariadb-install-db, which would need the client programs.
    {
        printf '%s\n' "CREATE DATABASE mysql;" "USE mysql;" "SET @auth_root_socket = NULL;"
        cat /usr/share/mysql/mysql_{system,performance}_tables.sql
        sed '/@current_hostname/d' /usr/share/mysql/mysql_system_tables_data.sql
    } | "$server" "${settings[@]}" --bootstrap >&2
fi

if [ -n "${3:-}" ]; then
    network=(--bind-address=127.0.0.1 --port="$3")
else
    network=(--skip-networking)
fi

serve() {
    trap 'kill -KILL "$process"; exit' TERM
    while true; do
        "$server" "${settings[@]}" --socket="$folder/socket" "${network[@]}" --max-connections=1000 \
            --general-log --general-log-file="$folder/statements" ${options[@]+"${options[@]}"} >&2 &
        process=$!
        wait "$process" || exit
    done
}
serve &
serving=$!
cat >/dev/null
kill -TERM "$serving" 2>/dev/null || true
wait "$serving" || true
rm -rf "$folder"
