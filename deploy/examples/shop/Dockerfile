FROM alpine:3.22
RUN apk add --no-cache busybox-extras postgresql17-client
COPY visit.sh /www/cgi-bin/index.cgi
RUN chmod 755 /www/cgi-bin/index.cgi && echo ok >/www/health
USER nobody
CMD ["httpd", "-f", "-p", "8000", "-h", "/www"]
