# Builds payswitch from source (docs/operate/containers.md):
#   docker build -t payswitch --build-arg PAYSWITCH_COMMIT=$(git rev-parse --short=12 HEAD) .
#   docker build -t payswitch-sandbox --target sandbox .
# RUST_IMAGE must have Python 3.11 or later, for packaging/licences.py.
ARG RUST_IMAGE=docker.io/library/rust:1.100-trixie
ARG BASE_IMAGE=docker.io/library/debian:trixie-slim

FROM ${RUST_IMAGE} AS build
# `dev` compiles faster, and is enough for the sandbox.
ARG PROFILE=release
# For --version: the build context has no repository.
ARG PAYSWITCH_COMMIT
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target,sharing=locked \
    CARGO_INCREMENTAL=0 cargo build --locked --profile "$PROFILE" -p switch -p loadgen \
    && if [ "$PROFILE" = dev ]; then built=target/debug; else built=target/$PROFILE; fi \
    && strip --strip-debug -o /payswitch "$built/payswitch" \
    && strip --strip-debug -o /loadgen "$built/loadgen" \
    && packaging/licences.py /licences

FROM ${BASE_IMAGE} AS base
# Existing volumes belong to user 999. Health checks need curl.
RUN groupadd --gid 999 payswitch \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/payswitch --shell /usr/sbin/nologin payswitch \
    && install -d -m 0750 -g payswitch /etc/payswitch \
    && install -d -m 0750 -o payswitch -g payswitch /var/lib/payswitch /var/backups/payswitch \
    && apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl tzdata \
    && rm -rf /var/lib/apt/lists/*
COPY LICENSE /usr/share/doc/payswitch/

FROM base AS sandbox
# The sandbox compiles a library that turns back its clock.
RUN apt-get update \
    && apt-get install -y --no-install-recommends gcc libc6-dev socat \
    && rm -rf /var/lib/apt/lists/*
COPY packaging/containers/sandbox.sh /usr/bin/payswitch-sandbox
COPY --from=build /licences /usr/share/doc/payswitch/licences
COPY --from=build /payswitch /loadgen /usr/bin/
USER 999:999
EXPOSE 17402 17405 17406 17412 17415-17418 17422
ENTRYPOINT ["payswitch-sandbox"]

FROM base AS site
RUN apt-get update \
    && apt-get install -y --no-install-recommends rclone \
    && rm -rf /var/lib/apt/lists/*
COPY packaging/payswitch-ship /usr/bin/
COPY --from=build /licences /usr/share/doc/payswitch/licences
COPY --from=build /payswitch /usr/bin/
USER 999:999
VOLUME /var/lib/payswitch
# Gateways, other sites, operators, the checkout, the HTTP API and providers' callbacks.
EXPOSE 7400/udp 7401/udp 7401/tcp 7403/tcp 7405/tcp 7406/tcp 7480/tcp
ENTRYPOINT ["payswitch"]
CMD ["serve"]
