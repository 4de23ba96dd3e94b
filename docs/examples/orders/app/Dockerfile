ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-15 nats-server python3 python3-psycopg2
ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:$PATH
RUN install -d -o postgres -g postgres /data /data/postgresql
USER postgres
COPY schema.sql /app/
RUN initdb --no-sync -D /data/postgresql && echo "host all all all trust" >> /data/postgresql/pg_hba.conf \
 && postgres --single -j -D /data/postgresql postgres < /app/schema.sql
COPY *.py /app/
WORKDIR /app
