# Gives the variables of the official images their documented meaning. PRIMARY_HOST makes PostgreSQL a standby.
set -e

start_postgres() {
    export PGDATA=/var/lib/postgresql/data
    user=${POSTGRES_USER:-postgres} as_postgres="setpriv --reuid=postgres --regid=postgres --clear-groups"
    install -d -o postgres -m 700 $PGDATA
    [ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
    cd /
    if [ ! -s $PGDATA/PG_VERSION ] && [ -n "$PRIMARY_HOST" ]; then
        until PGPASSWORD=$POSTGRES_PASSWORD $as_postgres pg_basebackup -h "$PRIMARY_HOST" -U "$user" -c fast -R -N -D $PGDATA; do
            sleep 1
        done
        sync -f $PGDATA
    elif [ ! -s $PGDATA/PG_VERSION ]; then
        $as_postgres initdb -N -A trust -U "$user" $POSTGRES_INITDB_ARGS
        printf "host %s all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}\n" all replication >> $PGDATA/pg_hba.conf
        echo "listen_addresses = '*'" >> $PGDATA/postgresql.conf
        {
            echo "alter user $user password '$POSTGRES_PASSWORD'"
            [ "${POSTGRES_DB:-$user}" = postgres ] || echo "create database ${POSTGRES_DB:-$user}"
            cat /docker-entrypoint-initdb.d/*.sql 2> /dev/null || true
        } | $as_postgres postgres --single -F postgres
        sync -f $PGDATA
    fi
    rm -f $PGDATA/postmaster.pid /run/postgresql/.s.PGSQL.*
    exec $as_postgres "$@"
}

start_mariadb() {
    install -d -o mysql /run/mysqld
    if [ ! -d /var/lib/mysql/mysql ]; then
        mariadb-install-db --user=mysql --datadir=/var/lib/mysql --skip-test-db > /dev/null
        {
            echo "set sql_log_bin = 0;"
            echo "grant all on *.* to root identified by '${MARIADB_ROOT_PASSWORD:-$(od -An -N8 -tx8 /dev/urandom)}';"
            [ -z "$MARIADB_DATABASE" ] || echo "create database $MARIADB_DATABASE;"
            [ -z "$MARIADB_USER" ] || echo "grant all on $MARIADB_DATABASE.* to $MARIADB_USER identified by '$MARIADB_PASSWORD';"
            login="$MARIADB_REPLICATION_USER identified by '$MARIADB_REPLICATION_PASSWORD'"
            [ -z "$MARIADB_REPLICATION_USER" ] || echo "grant replication replica on *.* to $login;"
            [ -n "$MARIADB_MASTER_HOST" ] && echo "change master to master_host='$MARIADB_MASTER_HOST', master_connect_retry=10," \
                "master_user='$MARIADB_REPLICATION_USER', master_password='$MARIADB_REPLICATION_PASSWORD';" && echo "start replica;"
            echo "set sql_log_bin = 1;"
        } > /tmp/init.sql
        sync -f /var/lib/mysql
        set -- "$@" --init-file=/tmp/init.sql
    fi
    exec "$@" --user=mysql --skip-name-resolve
}

case $1 in
    postgres) start_postgres "$@" ;;
    mariadbd) start_mariadb "$@" ;;
    redis-server) exec "$@" --protected-mode no ;;
    *) exec "$@" ;;
esac
