# Debian's etcd in an otherwise empty image: no shell, no sshd, no Python.
ARG BASE=debian:bookworm-slim
FROM ${BASE} AS build
RUN apt-get -qq update && apt-get -qq download etcd-server && dpkg -x etcd-server_*.deb /package \
 && install -D /package/usr/bin/etcd /image/etcd \
 && cp --parents $(ldd /image/etcd | grep -o '/[^ ]*') /image \
 && install -d -o 1000 -g 1000 /image/data

FROM scratch
COPY --from=build /image /
USER 1000:1000
ENTRYPOINT ["/etcd"]
