# The image of a Quorate node, from a prebuilt binary. It compiles and downloads nothing.
#
#   docker build -t quorate-runtime -f docker/Dockerfile --target runtime .
#   docker build -t quorate -f docker/prebuilt.Dockerfile --build-arg RUNTIME=quorate-runtime DIRECTORY
#       copies the executable `quorate` from DIRECTORY. To distribute the image, first add the third-party notices and
#       the SBOM: packaging/install-notices DIRECTORY
#
# This is a separate file because Docker without BuildKit builds every stage before the target, and this stage
# fails if the binary is missing.
ARG RUNTIME=quorate-runtime

FROM ${RUNTIME} AS licenses
USER 0
# The other files are optional, and COPY needs one source that exists.
COPY quorate LICENSE-* THIRD-PARTY-NOTICES.* RUST-STANDARD-LIBRARY.* sbom.cdx.* /licenses/
RUN rm /licenses/quorate

FROM ${RUNTIME}
COPY --chown=0:0 quorate /usr/local/bin/quorate
COPY --from=licenses --chown=0:0 /licenses /usr/share/licenses/quorate
