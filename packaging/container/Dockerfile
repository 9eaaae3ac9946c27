# An image that takes the place of the official ZooKeeper image: the same variables, directories, user and command.
# From the root of the repository:
#
#   docker build -f packaging/container/Dockerfile -t zkfast .
#
# It compiles twice, for profile-guided optimization. '--build-context program=DIRECTORY' compiles nothing, and takes
# the programs from that directory, such as target/programs/x86_64 of packaging/build.

FROM rust:1.100-bookworm AS compiler
WORKDIR /source
COPY . .
ARG BUILDARCH
ARG TARGETARCH
RUN packaging/container/compile

FROM scratch AS program
COPY --from=compiler /source/target/container/zkfast /source/target/container/loadgen /

FROM debian:bookworm-slim

ENV ZOO_CONF_DIR=/conf \
    ZOO_DATA_DIR=/data \
    ZOO_DATA_LOG_DIR=/datalog \
    ZOO_LOG_DIR=/logs \
    ZOOCFGDIR=/conf \
    ZOO_TICK_TIME=2000 \
    ZOO_INIT_LIMIT=5 \
    ZOO_SYNC_LIMIT=2 \
    ZOO_MAX_CLIENT_CNXNS=60 \
    ZOO_STANDALONE_ENABLED=true \
    ZOO_ADMINSERVER_ENABLED=true \
    ZOO_AUTOPURGE_PURGEINTERVAL=0 \
    ZOO_AUTOPURGE_SNAPRETAINCOUNT=3

# The library is for Kerberos. Scripts that were written for the official image call curl, gosu, nc, ps or
# wget. The update job of the Helm chart calls curl and jq. A user that the runtime assigns, as on OpenShift,
# is in the group root. The last two directories must stay empty: an entry there counts as a mounted volume.
RUN apt-get update \
    && apt-get install -y --no-install-recommends curl gosu jq libgssapi-krb5-2 netcat-openbsd procps wget \
    && apt-get clean \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 1000 zookeeper \
    && useradd --uid 1000 --gid zookeeper --no-create-home --home-dir /data --shell /usr/sbin/nologin zookeeper \
    && install -d -o zookeeper -g root -m 775 /conf /data /datalog /logs /bitnami /var/lib/zookeeper

COPY LICENSE /usr/local/LICENSE
RUN --mount=type=bind,from=program,target=/program \
    cp /program/zkfast /usr/local/bin \
    && if [ -f /program/loadgen ]; then cp /program/loadgen /usr/local/bin; fi \
    && if [ -f /program/THIRD-PARTY-LICENSES.txt ]; then cp /program/THIRD-PARTY-LICENSES.txt /usr/local; fi
COPY packaging/container/docker-entrypoint.sh /docker-entrypoint.sh
COPY packaging/container/cub.sh /usr/local/bin/cub
COPY packaging/container/zookeeper-shell.sh /usr/local/bin/zookeeper-shell
COPY packaging/container/healthcheck.sh /opt/bitnami/scripts/zookeeper/healthcheck.sh
COPY packaging/apache-script.sh /usr/local/bin/zkServer.sh
COPY packaging/apache-script.sh /usr/local/bin/zkServer-initialize.sh
COPY packaging/apache-script.sh /usr/local/bin/zkCli.sh
COPY packaging/apache-script.sh /usr/local/bin/zkCleanup.sh
# The paths that Bitnami's and Confluent's pods run and mount.
RUN mkdir -p /opt/bitnami/zookeeper /etc/confluent/docker \
    && ln -s /docker-entrypoint.sh /etc/confluent/docker/run \
    && ln -s /docker-entrypoint.sh /opt/bitnami/scripts/zookeeper/entrypoint.sh \
    && ln -s /docker-entrypoint.sh /opt/bitnami/scripts/zookeeper/run.sh \
    && ln -s /docker-entrypoint.sh /entrypoint.sh \
    && ln -s /usr/local/bin/zookeeper-shell /usr/bin/zookeeper-shell \
    && ln -s /conf /opt/bitnami/zookeeper/conf \
    && ln -s /logs /opt/bitnami/zookeeper/logs \
    && ln -s /usr/local/bin /opt/bitnami/zookeeper/bin

# As in the official image, the scripts are in ./bin.
WORKDIR /usr/local
VOLUME ["/data", "/datalog", "/logs"]
# Clients, learners, elections, the AdminServer.
EXPOSE 2181 2888 3888 8080
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]
