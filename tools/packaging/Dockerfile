# An image with only the CLI. To add the CLI to another image, see "Container images" in docs/installation.md.
FROM scratch
COPY redlock LICENSE-MIT LICENSE-APACHE LICENSES-OF-PARTS /
ENTRYPOINT ["/redlock"]
