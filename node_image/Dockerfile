# The node image: a minimal Debian with sshd, the fault injection tools and the bundled Raft node.
#
# Every instruction costs seconds on some storage drivers, so there are few. The packages come first, so that a change
# to the node does not install them again. harness/backends/docker/image assembles the build context, chooses BASE, reads
# `packages`, and shows the lines that begin with "step:".
ARG BASE=debian:bookworm-slim
FROM ${BASE}
LABEL raftstorm.image=node
CMD ["node-boot"]

# A bootstrapped base has the packages already. No service may start while they are installed, and host keys are
# generated per run.
RUN packages='busybox-static iproute2 iptables libfaketime openssh-server procps python3 python3-msgpack python3-uvloop tcpdump' \
 && printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d \
 && chmod 755 /usr/sbin/policy-rc.d \
 && if dpkg-query -W -f '${Status}\n' $packages 2>&1 | grep -qv ' ok installed$'; then \
        echo "step: installing Debian packages" \
     && apt-get -qq update \
     && DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-unsafe-io \
            install --no-install-recommends $packages; \
    fi \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/* /etc/ssh/ssh_host_* \
 && mkdir -p /run/sshd /run/raftstorm /etc/raftstorm /var/log/raftstorm /var/lib/raftstorm /usr/local/lib/raftstorm \
 && usermod --shell /bin/sh root

COPY rootfs/ /
RUN echo "step: checking that the image supports clock faults" \
 && trim-faketime clocks /usr/local/lib/raftstorm/libfaketime.so.1 \
 && clock-self-test \
 && python3 -m compileall -q /opt/raftstorm/node_image
