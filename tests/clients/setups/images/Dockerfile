# Debian's servers, started as the official images start theirs, for machines that cannot pull those.
# build.sh tags each stage as raftstorm-test/STAGE. CI needs only the first three, which therefore share their packages.
FROM raftstorm/base:bookworm AS redis
RUN mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
    && apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
    -o Dpkg::Options::=--force-confold redis-server postgresql-15 pgbouncer
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
COPY entrypoint.sh /usr/local/bin/
WORKDIR /data
ENTRYPOINT ["sh", "/usr/local/bin/entrypoint.sh"]
CMD ["redis-server"]

FROM redis AS postgres
ENV LANG=C.UTF-8
CMD ["postgres"]

FROM redis AS pgbouncer
USER postgres
CMD ["pgbouncer", "/etc/pgbouncer/pgbouncer.ini"]

FROM redis AS mariadb
RUN DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends mariadb-server haproxy nutcracker pgpool2 \
    && rm -r /var/lib/mysql/* /etc/mysql/mariadb.conf.d/50-server.cnf
CMD ["mariadbd"]

FROM mariadb AS haproxy
CMD ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]

FROM mariadb AS twemproxy
CMD ["nutcracker", "-c", "/etc/nutcracker.yml"]

FROM mariadb AS pgpool
CMD ["pgpool", "-n", "-f", "/etc/pgpool.conf"]
