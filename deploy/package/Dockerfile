# The image of shoald and shoal. `npm run package -- image` builds it; BASE is a Debian 12 or newer.
ARG BASE=debian:12-slim
FROM ${BASE}
COPY shoal.deb /tmp/shoal.deb
# A base that has wireguard-tools and what the package depends on needs no network here.
RUN { command -v wg && dpkg -i /tmp/shoal.deb; } || \
    { apt-get update && apt-get install -y --no-install-recommends -f /tmp/shoal.deb wireguard-tools rsync restic haproxy keepalived && rm -rf /var/lib/apt/lists/*; } && \
    rm /tmp/shoal.deb
# This tells shoald that the programs it starts end with it.
ENV container=docker
ENTRYPOINT ["/usr/bin/shoald"]
