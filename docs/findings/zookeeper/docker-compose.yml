# The ZooKeeper example with the jars of 3.9.6. Its logs are short, so a follower that lags needs a snapshot.
x-newer: &newer
  environment:
    CLASSPATH: /usr/share/java/*
    JAVA_TOOL_OPTIONS: -Dzookeeper.snapCount=100 -Dzookeeper.preAllocSize=8
  volumes: ["../programs/zookeeper-3.9.6:/usr/share/java:ro"]

services:
  zk1: {<<: *newer, extends: {file: ../../examples/zookeeper/docker-compose.yml, service: zk1}}
  zk2: {<<: *newer, extends: {file: ../../examples/zookeeper/docker-compose.yml, service: zk2}}
  zk3: {<<: *newer, extends: {file: ../../examples/zookeeper/docker-compose.yml, service: zk3}}
