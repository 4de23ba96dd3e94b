#!/bin/sh
# Puts the packaged servers that matrix.toml names into programs/, without installing them or needing root.
# It runs on Debian, whose archive keys verify the packages. docs/findings/README.md lists the other programs.
set -eu
programs=$(dirname "$(realpath "$0")")/programs
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$programs" "$work/lists/partial"
cd "$work"

apt_get() {
    apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)" "$@"
}

unpack() { # SUITE PACKAGE EXECUTABLE
    apt_get download "$2/$1"
    version=$(dpkg-deb --field "$2"_*.deb Version)
    target=$programs/$(basename "$3")-${version%%-*}
    dpkg-deb --extract "$2"_*.deb files
    cp --remove-destination "files/$3" "$target"
    rm -r "$2"_*.deb files
    echo "$target"
}

for suite in bookworm trixie; do
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main"
done >sources.list
apt_get update
for suite in bookworm trixie; do
    unpack $suite etcd-server usr/bin/etcd
    unpack $suite nats-server usr/sbin/nats-server
done
