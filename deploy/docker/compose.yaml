# Three nodes with mutual TLS and their archiver, on one machine. Load the image first.
#
#   docker compose run --rm cli certs init /etc/raft-kv/certs node1 node2 node3     once
#   docker compose up --detach
#   docker compose run --rm cli --timeout 1m init                                   once
#   docker compose run --rm cli set name Alice
#   docker compose down                 keeps the data; add --volumes to delete it

name: raft-kv

x-image: &image
  image: raft-kv:0.5.0
  pull_policy: never
  read_only: true
  security_opt: ["no-new-privileges:true"]
  cap_drop: [ALL]

x-client: &client
  RAFT_CLUSTER: node1:8001,node2:8001,node3:8001
  RAFT_CERTS_DIR: /etc/raft-kv/certs

x-environment: &environment
  <<: *client
  RAFT_KV_CLUSTER: node1:8001,node2:8001,node3:8001
  RAFT_KV_CERTS_DIR: /etc/raft-kv/certs
  # Nodes that lose their volumes wait for the cluster instead of creating a second one.
  RAFT_KV_NO_BOOTSTRAP: "true"

x-node: &node
  <<: *image
  restart: unless-stopped
  # This limits the number of keys. The size of the volume limits the values.
  mem_limit: 2g
  memswap_limit: 2g
  ulimits:
    nofile: 65536
  stop_grace_period: 30s
  # A linearizable read at this node. Compose does not restart an unhealthy container.
  healthcheck:
    test: [CMD, raft-cli, "--cluster=localhost:8001", list, --limit=1, --keys-only, health/]
    interval: 5s
    timeout: 10s
    start_period: 5m

services:
  node1:
    <<: *node
    environment: {<<: *environment, RAFT_KV_ID: "1"}
    volumes: ["data1:/var/lib/raft-kv", "certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8001:8001"]

  node2:
    <<: *node
    environment: {<<: *environment, RAFT_KV_ID: "2"}
    volumes: ["data2:/var/lib/raft-kv", "certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8002:8001"]

  node3:
    <<: *node
    environment: {<<: *environment, RAFT_KV_ID: "3"}
    volumes: ["data3:/var/lib/raft-kv", "certs:/etc/raft-kv/certs:ro"]
    ports: ["127.0.0.1:8003:8001"]

  # Continuous backup. An archive in a volume can undo a wrong write, but is lost with the machine.
  # For S3, change the URL, add --recipient, and add the AWS_* variables.
  archiver:
    <<: *image
    restart: unless-stopped
    stop_grace_period: 30s
    command: [raft-cli, backup, --follow, "file:///var/lib/raft-kv/archive"]
    # A compressed full backup waits in TMPDIR for its upload.
    environment: {<<: *client, TMPDIR: /var/lib/raft-kv}
    volumes: ["archive:/var/lib/raft-kv", "certs:/etc/raft-kv/certs:ro"]

  # raft-cli, with the certificate of the user root.
  cli:
    <<: *image
    profiles: [tools]
    entrypoint: [raft-cli]
    command: [status]
    environment: *client
    volumes: ["certs:/etc/raft-kv/certs"]

volumes:
  # All certificates, with the CA's key. On several machines, keep that key off the nodes.
  certs:
  data1:
  data2:
  data3:
  archive:
