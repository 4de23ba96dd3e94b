ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN echo 'deb http://deb.debian.org/debian bookworm-backports main' > /etc/apt/sources.list.d/backports.list && \
    apt-get update && apt-get install -y --no-install-recommends valkey-server
WORKDIR /data
