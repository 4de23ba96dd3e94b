ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN mkdir -p /usr/share/man/man1 && apt-get update && apt-get install -y --no-install-recommends zookeeper
RUN apt-get install -y --no-install-recommends default-jdk-headless libgoogle-gson-java
ENV CLASSPATH=/app:/usr/share/java/zookeeper.jar:/usr/share/java/gson.jar:/usr/share/java/slf4j-nop.jar
COPY Main.java /app/
RUN javac -nowarn /app/Main.java
CMD ["java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "Main"]
