ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends golang-go golang-etcd-server-dev
COPY main.go /src/
RUN cd /src && GO111MODULE=off GOPATH=/usr/share/gocode CGO_ENABLED=0 go build -o /client main.go
ENTRYPOINT ["/client"]
