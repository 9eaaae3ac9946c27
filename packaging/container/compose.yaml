# Three servers on one machine, for development and tests. From the root of the repository:
#
#   docker build -f packaging/container/Dockerfile -t zkfast .
#   docker compose -f packaging/container/compose.yaml up --wait
#
# Clients connect to 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183. The web consoles are on ports 8081 to 8083.
# To log in there as the administrator, run this, and open the printed address with 8081 in place of 8080:
#
#   docker compose -f packaging/container/compose.yaml exec zoo1 zkfast status
#
# The ports are published only on localhost, because the servers require no authentication.
name: zkfast

x-server: &server
  image: ${ZKFAST_IMAGE:-zkfast}
  restart: unless-stopped
  # A server is ready only with a quorum, so no server may depend on another one's health.
  healthcheck:
    test: [CMD, curl, --fail, --silent, --noproxy, "*", "http://127.0.0.1:8080/readyz"]
    interval: 2s
    timeout: 2s
    start_period: 60s

x-environment: &environment
  # No client ports here: Curator would replace its connect string with these names, which the host cannot resolve.
  ZOO_SERVERS: server.1=zoo1:2888:3888 server.2=zoo2:2888:3888 server.3=zoo3:2888:3888
  ZOO_AUTOPURGE_PURGEINTERVAL: "1"
  ZOO_CFG_EXTRA: clientPort=2181 historyRetention=24h
  # All clients on the host arrive from one address.
  ZOO_MAX_CLIENT_CNXNS: "0"

services:
  zoo1:
    <<: *server
    hostname: zoo1
    environment: {<<: *environment, ZOO_MY_ID: "1"}
    ports: ["127.0.0.1:2181:2181", "127.0.0.1:8081:8080"]
    volumes: ["data1:/data", "datalog1:/datalog"]
  zoo2:
    <<: *server
    hostname: zoo2
    environment: {<<: *environment, ZOO_MY_ID: "2"}
    ports: ["127.0.0.1:2182:2181", "127.0.0.1:8082:8080"]
    volumes: ["data2:/data", "datalog2:/datalog"]
  zoo3:
    <<: *server
    hostname: zoo3
    environment: {<<: *environment, ZOO_MY_ID: "3"}
    ports: ["127.0.0.1:2183:2181", "127.0.0.1:8083:8080"]
    volumes: ["data3:/data", "datalog3:/datalog"]

volumes:
  data1:
  data2:
  data3:
  datalog1:
  datalog2:
  datalog3:
