# A Compose project on the worker. Like nginx, its proxy exits unless a service's name resolves at the start.
name: blog
services:
  proxy:
    image: site:1
    command: [sh, -c, "nslookup -type=a site. && exec httpd -f -h /www"]
    restart: unless-stopped
    stop_signal: KILL
    networks:
      default:
      public:
        ipv4_address: 10.20.5.200
        aliases: [blog]
  db:
    image: site:1
    command: [httpd, -f, -h, /www]
    restart: unless-stopped
    stop_signal: KILL
networks:
  public:
    external: true
