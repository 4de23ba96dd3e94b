x-config: &config |
  dataDir=/data
  clientPort=2181
  tickTime=500
  initLimit=10
  syncLimit=4
  cnxTimeout=1000
  fastleader.maxNotificationInterval=1000
  maxClientCnxns=0
  admin.enableServer=false
  server.1=zk1:2888:3888
  server.2=zk2:2888:3888
  server.3=zk3:2888:3888

x-node: &node
  image: example-zookeeper
  build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}
  expose: [2181]
  volumes: [/data]

services:
  zk1: {<<: *node, environment: {MY_ID: 1, CONFIG: *config}}
  zk2: {<<: *node, environment: {MY_ID: 2, CONFIG: *config}}
  zk3: {<<: *node, environment: {MY_ID: 3, CONFIG: *config}}
