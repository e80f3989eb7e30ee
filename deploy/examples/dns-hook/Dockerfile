# A DNS hook with the provider scripts of acme.sh. The release is fixed, because hook.sh uses their internal interface.
FROM debian:13-slim
# The providers nsupdate and knot need the packages for DNS updates.
RUN apt-get update \
  && apt-get install -y --no-install-recommends acme.sh ca-certificates curl openssl bind9-dnsutils knot-dnsutils \
  && rm -rf /var/lib/apt/lists/*
COPY hook.sh /hook.sh
USER nobody
ENTRYPOINT ["sh", "/hook.sh"]
