# The command and nothing else. To have it in an image of yours:
#   COPY --from=redlock /redlock /usr/local/bin/
FROM scratch
COPY redlock LICENSE-MIT LICENSE-APACHE LICENSES-OF-PARTS /
ENTRYPOINT ["/redlock"]
