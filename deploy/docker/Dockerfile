# The image holds the two static binaries, a link named etcd and the public CAs. It has no shell.
# `cargo xtask dist` writes the build context to target/image, and builds it if it finds buildah.
FROM scratch
COPY root/ /
# A new volume gets the owner of the directory that it covers.
COPY --chown=10001:10001 empty/ /var/lib/raft-kv/
COPY --chown=10001:10001 empty/ /etc/raft-kv/certs/

# The ID is numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
WORKDIR /var/lib/raft-kv
ENV PATH=/usr/local/bin
ENV RAFT_KV_BIND=0.0.0.0:8001
# A subdirectory, because orchestrators widen the permissions of a volume's root.
ENV RAFT_KV_DATA_DIR=/var/lib/raft-kv/data
VOLUME /var/lib/raft-kv
EXPOSE 8001

# As in etcd's image, there is no entry point: a command starts with raft-kv, raft-cli or etcd.
CMD ["raft-kv"]
