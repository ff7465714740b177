# Build from the root of the source tree:
#   docker build -f deploy/docker/Dockerfile -t raft-kv:0.3.0 .
# Try one node, without TLS:
#   docker run --rm -p 127.0.0.1:8001:8001 raft-kv:0.3.0 --insecure

FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
# The page comes first, because raft-kv embeds it.
RUN cargo xtask web --dist \
 && cargo build --profile dist --locked --package raft-native --bins \
 && strip --strip-debug target/dist/raft-kv target/dist/raft-cli

FROM debian:bookworm-slim
# curl runs the health check. The archiver needs the CA certificates to reach S3.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates curl \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 10001 raft-kv \
 && useradd --uid 10001 --gid 10001 --no-create-home --shell /usr/sbin/nologin raft-kv \
 && install --directory --owner 10001 --group 10001 --mode 700 /var/lib/raft-kv
COPY --from=build /source/target/dist/raft-kv /source/target/dist/raft-cli /usr/local/bin/
COPY LICENSE LICENSE-APACHE LICENSE-MIT /usr/share/doc/raft-kv/

# The ID is numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
ENV RAFT_KV_BIND=0.0.0.0:8001
# A subdirectory, because orchestrators widen the permissions of a volume's root.
ENV RAFT_KV_DATA_DIR=/var/lib/raft-kv/data
VOLUME /var/lib/raft-kv
EXPOSE 8001

# This checks liveness, with or without TLS. Readiness needs a quorum, and an orchestrator that
# replaces unhealthy containers would turn an outage into a restart loop.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m \
  CMD curl -fsk https://127.0.0.1:8001/livez || curl -fs http://127.0.0.1:8001/livez || exit 1

ENTRYPOINT ["raft-kv"]
