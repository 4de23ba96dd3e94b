# The node image: a minimal Debian with sshd, the fault injection tools and the bundled Raft node.
#
# Rarely changing layers come first, so a change to the node rebuilds only the last two. The build context is assembled
# by harness/backends/docker/image/context.py. `raftstorm image build` chooses BASE.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
LABEL raftstorm.image=node
CMD ["node-boot"]

# No service may start while packages are being installed; host keys are generated per run and never baked in.
RUN printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d \
 && chmod 755 /usr/sbin/policy-rc.d \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get -qq update \
 && apt-get -qq -o Dpkg::Use-Pty=0 install --no-install-recommends \
        busybox-static iproute2 iptables libfaketime openssh-server procps python3 python3-msgpack \
        python3-uvloop tcpdump > /dev/null \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/* /etc/ssh/ssh_host_* \
 && mkdir -p /run/sshd /run/raftstorm /etc/raftstorm /var/log/raftstorm /var/lib/raftstorm /opt/raftstorm \
 && usermod --shell /bin/sh root

COPY rootfs/ /
RUN mkdir -p /usr/local/lib/raftstorm && trim-faketime clocks /usr/local/lib/raftstorm/libfaketime.so.1 && clock-self-test

COPY node_image/ /opt/raftstorm/node_image/
RUN python3 -m compileall -q /opt/raftstorm/node_image
