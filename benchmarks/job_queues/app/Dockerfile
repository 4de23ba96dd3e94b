ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-15 redis-server python3 procps
ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:$PATH PYTHONPATH=/app:/app/packages PYTHONUNBUFFERED=1
RUN install -d -o postgres -g postgres /data /data/postgresql
USER postgres
RUN initdb --no-sync -E UTF8 -D /data/postgresql && echo "host all all all trust" >> /data/postgresql/pg_hba.conf
WORKDIR /app
COPY packages packages
ARG LIBRARY
COPY *.py ./
COPY libraries/${LIBRARY}_jobs.py jobs.py
RUN if grep -q "def migrate" jobs.py; then \
      pg_ctl -D /data/postgresql -w start && DATABASE_HOST=localhost python3 -c "import jobs; jobs.migrate()" \
      && pg_ctl -D /data/postgresql -w stop; \
    fi
