# A small image of a Quorate node, from the Debian package. It compiles nothing.
#
#   docker build -t quorate -f docker/package.Dockerfile target/packages
#       The build context is a directory with the package, from packaging/build-release or packaging/build-deb.
#       If it has several versions, select one with --build-arg VERSION=0.8.0.
#
# The image holds the binary, its C libraries, CA certificates, /bin/sh and their licences. It has no other tool and
# no package manager. BuildKit is not required.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS files
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] \
 || { apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates; }
ARG VERSION=*
COPY quorate_${VERSION}_*.deb /packages/
# Installing the package checks that the base image has the C library that the binary needs. Scanners read the
# origin of the base image's files from os-release and status.d.
RUN set -e; \
    set -- /packages/*_"$(dpkg --print-architecture)".deb; \
    [ $# -eq 1 ] || { echo "found $*: select one with --build-arg VERSION=..." >&2; exit 1; }; \
    dpkg --install "$1"; \
    for file in /usr/bin/quorate /bin/sh $(ldd /usr/bin/quorate /bin/sh | grep -o '\s/[^ ]*'); do \
        install -D -m 755 "$file" "/image$file"; \
    done; \
    for file in /etc/ssl/certs/ca-certificates.crt /etc/os-release /usr/share/licenses/quorate/* /usr/share/common-licenses/*; do \
        [ ! -e "$file" ] || install -D -m 644 "$file" "/image$file"; \
    done; \
    install -d /image/var/lib/dpkg/status.d; \
    for package in quorate libc6 libgcc-s1 dash ca-certificates; do \
        file=/usr/share/doc/$package/copyright; \
        [ ! -e "$file" ] || install -D -m 644 "$file" "/image$file"; \
        if status=$(dpkg --status $package 2>/dev/null); then printf '%s\n' "$status" >/image/var/lib/dpkg/status.d/$package; fi; \
    done; \
    echo 'quorate:x:6379:6379::/var/lib/quorate:/bin/sh' >/image/etc/passwd; \
    echo 'quorate:x:6379:' >/image/etc/group; \
    echo 'hosts: files dns' >/image/etc/nsswitch.conf; \
    install -d -m 1777 /image/tmp; \
    install -d -o 6379 -g 6379 -m 700 /image/var/lib/quorate

FROM scratch
COPY --from=files /image /
LABEL org.opencontainers.image.title="Quorate" \
      org.opencontainers.image.description="A highly available, Redis-compatible in-memory store, replicated with Raft" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
# The rest is the same as in Dockerfile, which explains it.
USER 6379:6379
VOLUME /var/lib/quorate
WORKDIR /var/lib/quorate
EXPOSE 6379 8379 16379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["quorate", "health"]
ENTRYPOINT ["quorate"]
CMD ["serve"]
