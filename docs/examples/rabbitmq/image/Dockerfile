# In this directory:
# micromamba create -y -p "$PWD/conda" --relocate-prefix /opt/rabbitmq -c conda-forge rabbitmq-server=4.2.5
# docker build -t raftstorm-example/rabbitmq .
# With --build-arg BASE=IMAGE, any image that has glibc and a shell can be the base.
ARG BASE=debian:bookworm-slim
FROM $BASE
COPY conda /opt/rabbitmq
ENV PATH=/opt/rabbitmq/lib/rabbitmq/sbin:/opt/rabbitmq/bin:$PATH LANG=C.UTF-8 HOME=/root
RUN echo test-cluster > /root/.erlang.cookie && chmod 400 /root/.erlang.cookie
COPY roles.erl /opt/roles/
RUN cd /opt/roles && erlc roles.erl
EXPOSE 5672
CMD ["rabbitmq-server"]
