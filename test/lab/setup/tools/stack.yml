services:
  app:
    image: app
    command: [httpd, -f, -h, /www]
    stop_signal: KILL
    networks: [public]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == manager]
      update_config:
        monitor: 1s
networks:
  public:
    external: true
