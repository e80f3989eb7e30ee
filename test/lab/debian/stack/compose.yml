# nginx in front of an application that writes each request to PostgreSQL.
services:
  proxy:
    image: ${REGISTRY}/nginx:${VERSION}
    hostname: "{{.Node.Hostname}}"
    depends_on: [app]
    ports: ["80:80"]
    networks: [front]
    configs:
      - { source: nginx, target: /etc/nginx/conf.d/default.conf }
    healthcheck: &healthcheck
      test: wget -q -O /dev/null http://127.0.0.1/health
      interval: 5s
      timeout: 30s
      start_period: 120s
    deploy:
      mode: global

  app:
    # This image has psql, and busybox for the web server.
    image: ${REGISTRY}/postgres:${VERSION}
    entrypoint: /entrypoint.sh
    stop_signal: SIGTERM
    environment: { VERSION: "${VERSION}", PGHOST: db }
    networks: [front, storage]
    configs:
      - { source: entrypoint, target: /entrypoint.sh, mode: 0555 }
    healthcheck:
      <<: *healthcheck
      # It passes only if the name of the database resolves before the task is healthy.
      test: pg_isready -q && wget -q -O /dev/null http://127.0.0.1:8000/
    deploy:
      replicas: 3
      update_config: { order: start-first }

  db:
    image: ${REGISTRY}/postgres:1
    command: postgres -c fsync=off
    networks: [storage]
    volumes: ["data:/var/lib/postgresql/data"]
    deploy:
      placement:
        constraints: ["node.hostname == ${DATABASE_HOST}"]

networks:
  front:
  storage:
volumes:
  data:
configs:
  nginx: { file: nginx.conf }
  entrypoint: { file: entrypoint.sh }
