# Debian 12 with PACKAGES from Debian's unstable suite, which has the newest releases.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
ENV DEBIAN_FRONTEND=noninteractive
# The suite's index expires after a week, and a mirror may be older. Signatures are still checked.
# The upgrade skips Debian 13, in which some files moved to other packages.
RUN echo 'deb [check-valid-until=no] http://deb.debian.org/debian unstable main' > /etc/apt/sources.list.d/unstable.list \
    && printf 'force-overwrite\nforce-unsafe-io\n' > /etc/dpkg/dpkg.cfg.d/unstable \
    && apt-get update && apt-get install -y --no-install-recommends python3
ARG PACKAGES
RUN apt-get install -y --no-install-recommends ${PACKAGES} && install -d -m 777 /data
