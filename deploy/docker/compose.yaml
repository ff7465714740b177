# Three nodes with mutual TLS and their archiver. From this directory of the source tree:
#
#   docker compose build
#   docker compose run --rm setup       once: issue certificates and permit the bootstrap
#   docker compose up --wait
#   docker compose run --rm cli set name Alice
#   docker compose down                 keeps the data; add --volumes to delete it

name: raft-kv

x-image: &image
  image: raft-kv:0.3.0
  pull_policy: never
  read_only: true
  security_opt: ["no-new-privileges:true"]
  cap_drop: [ALL]

x-environment: &environment
  RAFT_KV_CLUSTER: node1:8001,node2:8001,node3:8001
  RAFT_KV_CERTS_DIR: /etc/raft-kv/certs
  # Nodes that lose their volumes wait for the cluster instead of creating a second one.
  RAFT_KV_NO_BOOTSTRAP: "true"
  # For the published ports.
  RAFT_KV_ALLOW_HOST: localhost

x-node: &node
  <<: *image
  restart: unless-stopped
  # The default quota follows this limit.
  mem_limit: 2g
  memswap_limit: 2g
  ulimits:
    nofile: 65536
  stop_grace_period: 30s
  # Compose does not restart an unhealthy container, so this can check readiness.
  healthcheck:
    test: [CMD, curl, -fs, --cacert, /etc/raft-kv/certs/ca.crt, "https://localhost:8001/readyz"]
    interval: 5s
    timeout: 5s
    start_period: 5m

services:
  node1:
    <<: *node
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    environment: {<<: *environment, RAFT_KV_ID: "1"}
    volumes: ["data1:/var/lib/raft-kv", "node-certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8001:8001"]

  node2:
    <<: *node
    environment: {<<: *environment, RAFT_KV_ID: "2"}
    volumes: ["data2:/var/lib/raft-kv", "node-certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8002:8001"]

  node3:
    <<: *node
    environment: {<<: *environment, RAFT_KV_ID: "3"}
    volumes: ["data3:/var/lib/raft-kv", "node-certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8003:8001"]

  # Continuous backup. An archive in a volume can undo a wrong write, but is lost with the machine.
  # For S3, change the URL, add --recipient, and add the AWS_* variables.
  archiver:
    <<: *image
    restart: unless-stopped
    stop_grace_period: 30s
    entrypoint: [raft-cli]
    command: [backup, --follow, "file:///var/lib/raft-kv/archive"]
    environment:
      RAFT_CLUSTER: node1:8001,node2:8001,node3:8001
      RAFT_CERTS_DIR: /ca
      # A compressed full backup waits here for its upload.
      TMPDIR: /var/lib/raft-kv
    healthcheck:
      disable: true
    volumes: ["archive:/var/lib/raft-kv", "ca:/ca:ro"]

  # Runs only on request. A second run fails at its first command, because the CA exists.
  setup:
    <<: *image
    profiles: [tools]
    # New volumes belong to root.
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    entrypoint: [sh, -ec]
    command:
      - |
        raft-cli certs init /ca node1 node2 node3
        raft-cli certs node /ca node1 node2 node3 --out /node-certs
        raft-kv init --data-dir /data1/data
        raft-kv init --data-dir /data2/data
        raft-kv init --data-dir /data3/data
        chown -R 10001:10001 /ca /node-certs /data1 /data2 /data3
    volumes: ["ca:/ca", "node-certs:/node-certs", "data1:/data1", "data2:/data2", "data3:/data3"]

  # raft-cli, with the certificate of the user root.
  cli:
    <<: *image
    profiles: [tools]
    entrypoint: [raft-cli]
    command: [status]
    environment:
      RAFT_CLUSTER: node1:8001,node2:8001,node3:8001
      RAFT_CERTS_DIR: /ca
    healthcheck:
      disable: true
    volumes: ["ca:/ca:ro"]

volumes:
  # The CA's key and root's certificate. The nodes do not mount this volume.
  ca:
  node-certs:
  data1:
  data2:
  data3:
  archive:
