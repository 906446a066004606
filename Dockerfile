# One image per program. A build compiles only the programs of its target.
#
#     docker build --target trilith-node -t trilith-node .
#
# `make images` builds all images, also without Docker. An image contains a program and the
# libraries that it is linked with. It needs no shell, writes only to the data folder, and does not
# run as root.

# Both images must have the same Debian release, because programs need the libraries that they were
# linked with.
ARG RUST=rust:1.100-bookworm
ARG BASE=debian:bookworm-slim
ARG NODE=node:26-bookworm-slim
# An image that has the programs in /out, and CA certificates. With it, nothing is compiled.
ARG PREBUILT=

# The web console, which nodes serve at /console.
FROM ${NODE} AS console
WORKDIR /src
COPY storage-node/console .
RUN npm ci --no-audit --no-fund && npm run build

FROM ${RUST} AS source
RUN apt-get update \
    && apt-get install -y --no-install-recommends clang libclang-dev \
    && rm -rf /var/lib/apt/lists/*
# The Cargo profile: dist, or dev for tests, which builds in a fraction of the time.
ARG PROFILE=dist
# The following stages share their downloads and compiled dependencies.
ENV PROFILE=${PROFILE} CARGO_HOME=/cache/cargo CARGO_TARGET_DIR=/cache/target XDG_CACHE_HOME=/cache
WORKDIR /src
COPY . .

FROM source AS build-node
COPY --from=console /src/dist storage-node/console/dist
RUN --mount=type=cache,id=trilith,target=/cache,sharing=locked \
    scripts/image-programs.sh trilith-node trilith

FROM source AS build-operator
RUN --mount=type=cache,id=trilith,target=/cache,sharing=locked \
    scripts/image-programs.sh trilith-operator

FROM source AS build-cli
RUN --mount=type=cache,id=trilith,target=/cache,sharing=locked \
    scripts/image-programs.sh trilith

FROM source AS build-shop
RUN --mount=type=cache,id=trilith,target=/cache,sharing=locked \
    scripts/image-programs.sh trilith-shop

FROM source AS build-workload-checker
RUN --mount=type=cache,id=trilith,target=/cache,sharing=locked \
    scripts/image-programs.sh e2e-workload-checker

FROM ${PREBUILT:-build-node} AS node-programs
FROM ${PREBUILT:-build-operator} AS operator-programs
FROM ${PREBUILT:-build-cli} AS cli-programs
FROM ${PREBUILT:-build-shop} AS shop-programs
FROM ${PREBUILT:-build-workload-checker} AS workload-checker-programs

FROM ${BASE} AS base
ARG VERSION=0.1.0
ARG REVISION=unknown
LABEL org.opencontainers.image.vendor="Trilith" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
# A numeric user id, so that Kubernetes can verify that it is not root.
USER 10001:10001
WORKDIR /

FROM base AS trilith-node
LABEL org.opencontainers.image.title="trilith-node" \
      org.opencontainers.image.description="The storage node of Trilith, a replicated key-value store"
COPY --from=node-programs /out/trilith-node /usr/local/bin/trilith-node
# The command line is used by probes, and to inspect the cluster from inside.
COPY --from=node-programs /out/trilith /usr/local/bin/trilith
# For the TLS certificates of backup stores.
COPY --from=node-programs /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=node-programs --chown=10001:10001 /out/data /var/lib/trilith
ENV TRILITH_DATA=/var/lib/trilith \
    TRILITH_LISTEN_GRPC=[::]:7400 \
    TRILITH_LISTEN_PEER=[::]:7401 \
    TRILITH_LISTEN_HTTP=[::]:7402
EXPOSE 7400 7401 7402
ENTRYPOINT ["/usr/local/bin/trilith-node"]

FROM base AS trilith-operator
LABEL org.opencontainers.image.title="trilith-operator" \
      org.opencontainers.image.description="The Kubernetes operator of Trilith"
COPY --from=operator-programs /out/trilith-operator /usr/local/bin/trilith-operator
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/trilith-operator"]

FROM base AS trilith
LABEL org.opencontainers.image.title="trilith" \
      org.opencontainers.image.description="The command line of Trilith"
COPY --from=cli-programs /out/trilith /usr/local/bin/trilith
# `trilith backup read` connects to backup stores.
COPY --from=cli-programs /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
ENTRYPOINT ["/usr/local/bin/trilith"]

FROM base AS trilith-shop
LABEL org.opencontainers.image.title="trilith-shop" \
      org.opencontainers.image.description="A small online shop that keeps everything in Trilith"
COPY --from=shop-programs /out/trilith-shop /usr/local/bin/trilith-shop
EXPOSE 8000
ENTRYPOINT ["/usr/local/bin/trilith-shop"]

# For tests only: the application that the end-to-end scenarios run in the cluster.
FROM base AS trilith-workload-checker
LABEL org.opencontainers.image.title="trilith-workload-checker" \
      org.opencontainers.image.description="Writes and reads a Trilith cluster and checks the results, for tests"
COPY --from=workload-checker-programs /out/e2e-workload-checker /usr/local/bin/e2e-workload-checker
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/e2e-workload-checker"]
