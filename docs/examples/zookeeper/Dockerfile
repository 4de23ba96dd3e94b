ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN mkdir -p /usr/share/man/man1 && apt-get update && apt-get install -y --no-install-recommends zookeeper
ENV CLASSPATH=/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar
CMD echo "$MY_ID" > /data/myid && echo "$CONFIG" > /zoo.cfg && \
    exec java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 org.apache.zookeeper.server.quorum.QuorumPeerMain /zoo.cfg
