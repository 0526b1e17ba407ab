# The image of a Quorate node.
#
#   docker build -t quorate -f docker/Dockerfile .
#       builds from source. The build context is the repository root.
#
# package.Dockerfile builds a much smaller image from the Debian package. prebuilt.Dockerfile adds a binary that
# is already built to this image's runtime stage.
#
# Both base images can be overridden. The runtime base needs `useradd` and a C library at least as new as the
# one that the binary was built against. BuildKit is not required.
ARG BUILD_BASE=rust:1.100-slim-bookworm
ARG RUNTIME_BASE=debian:bookworm-slim

# Everything except the binary. prebuilt.Dockerfile builds on this stage.
FROM ${RUNTIME_BASE} AS runtime
# The CA certificates are for backups to S3.
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] \
 || { apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
RUN groupadd --gid 6379 quorate \
 && useradd --uid 6379 --gid quorate --no-create-home --home-dir /var/lib/quorate --shell /usr/sbin/nologin quorate \
 && install -d -o quorate -g quorate -m 0750 /var/lib/quorate
LABEL org.opencontainers.image.title="Quorate" \
      org.opencontainers.image.description="A highly available, Redis-compatible in-memory store, replicated with Raft" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
# A numeric id, so that an orchestrator can verify that the user is not root.
USER 6379:6379
# Log, snapshots and ledger. A node that loses its volume rejoins as a new member and copies all data.
VOLUME /var/lib/quorate
WORKDIR /var/lib/quorate
# Redis clients, admin API, other nodes.
EXPOSE 6379 8379 16379
# Graceful shutdown: the node finishes in-flight requests and transfers leadership.
STOPSIGNAL SIGTERM
# This is a readiness check: a node without a quorum is alive but unhealthy. If your orchestrator restarts
# unhealthy containers, use `quorate health --live` instead.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["quorate", "health"]
# The node runs as PID 1 and has no child processes, so it needs no init process.
ENTRYPOINT ["quorate"]
CMD ["serve"]

FROM ${BUILD_BASE} AS build
# make is needed to build the bundled jemalloc, and Python to write the third-party notices and the SBOM.
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends make python3 \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p quorate-cli
RUN python3 -B packaging/notices /licenses && install -m 644 LICENSE-* /licenses

FROM runtime
COPY --from=build --chown=0:0 /src/target/dist/quorate /usr/local/bin/quorate
COPY --from=build --chown=0:0 /licenses /usr/share/licenses/quorate
