# A DNS hook with the provider scripts of acme.sh. hook.sh uses their internal interface, and was tested with 3.1.5.
# They come from Debian 14, because those of Debian 13 call APIs that Hetzner and other providers have closed.
FROM debian:forky-slim AS scripts
RUN apt-get update && apt-get download acme.sh && dpkg-deb --extract acme.sh_*.deb /unpacked

FROM debian:13-slim
# The providers nsupdate and knot need the packages for DNS updates.
RUN apt-get update \
  && apt-get install -y --no-install-recommends ca-certificates curl openssl bind9-dnsutils knot-dnsutils \
  && rm -rf /var/lib/apt/lists/*
COPY --from=scripts /unpacked/usr/share/acme.sh /usr/share/acme.sh
COPY hook.sh /hook.sh
USER nobody
ENTRYPOINT ["sh", "/hook.sh"]
