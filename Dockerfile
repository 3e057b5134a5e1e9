# Builds the Rollcall image from source. Docker's classic builder is sufficient.
#
#   docker build -t rollcall .
#
# You can override both base images, for example to use a mirror or local images:
#   docker build --build-arg BUILD_IMAGE=registry.example/rust:1.100-bookworm --build-arg RUNTIME_IMAGE=… -t rollcall .
ARG BUILD_IMAGE=rust:1.100-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
# PGO=1 adds profile-guided optimization, as in the published images. It compiles twice.
ARG PGO=0
RUN if [ "$PGO" = 1 ]; then rustup component add llvm-tools; fi
WORKDIR /build
COPY . .
# The commit for `rollcall --version`: the build context has no Git history.
ARG ROLLCALL_COMMIT
# Strip the debug information, which is four fifths of the binary.
RUN if [ "$PGO" != 1 ]; then export ROLLCALL_PGO_PROFILE=off; fi \
 && program=$(crates/tools/xtask/packaging/optimize) \
 && mkdir -p /image/usr/local/bin \
 && strip -o /image/usr/local/bin/rollcall "$program" \
 && crates/tools/xtask/packaging/licenses /image/usr/share/doc/rollcall \
 && cp deploy/healthcheck /image/usr/local/bin/rollcall-healthcheck \
 && cp deploy/entrypoint /image/usr/local/bin/rollcall-entrypoint \
 && chmod 0755 /image/usr/local/bin/*

FROM ${RUNTIME_IMAGE}
LABEL org.opencontainers.image.licenses="MIT OR Apache-2.0"
# The chart and the volumes rely on the numeric id 10001. The user name is only for readability.
# A new volume inherits the mode of its directory, which lets any other user id create the data directory in it.
RUN echo 'rollcall:x:10001:10001::/var/lib/rollcall:/usr/sbin/nologin' >> /etc/passwd \
 && echo 'rollcall:x:10001:' >> /etc/group \
 && mkdir -p /var/lib/rollcall \
 && chown 10001:10001 /var/lib/rollcall \
 && chmod 1777 /var/lib/rollcall
COPY --from=build /image /
USER 10001:10001
WORKDIR /var/lib/rollcall
ENV ROLLCALL_NODE__DATA_DIR=/var/lib/rollcall/data
VOLUME /var/lib/rollcall
# MQTT, MQTT over WebSocket, status queries, management API, inter-node traffic.
EXPOSE 1883 8083 8080 8081 7400
# MQTT over QUIC, if it is configured.
EXPOSE 14567/udp
# Checks liveness, not readiness: Swarm restarts unhealthy containers, and a lost quorum must not cause a restart.
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["rollcall-healthcheck"]
# `docker stop` sends SIGTERM, which drains the node. By default it kills the node after 10 s.
ENV ROLLCALL_STOP_TIMEOUT_S=10
ENTRYPOINT ["rollcall-entrypoint"]
CMD ["server"]
