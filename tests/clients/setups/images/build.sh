#!/bin/sh
# Builds the named stages of the Dockerfile, after `raftstorm image build`.
set -e
for stage; do
    docker build --quiet --network host --target "$stage" --tag "raftstorm-test/$stage" "$(dirname "$0")" > /dev/null
done
