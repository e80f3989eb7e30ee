# Adds an application to the database of test/lab/power/shop.ts. The health checks have the default interval.
# The bench moves a service by setting its label on the other nodes.
x-python: &python
  image: python:lab
  restart: unless-stopped
  init: true
  volumes: ["./app.py:/app.py:ro"]

services:
  web:
    <<: *python
    command: python3 /app.py web
    depends_on:
      db: { condition: service_healthy }
      queue: { condition: service_healthy }
    healthcheck: { test: nc 127.0.0.1 8000 -e true }
    deploy:
      labels: { shoal.route: shop.lab.test=8000 }
      placement: { constraints: [node.labels.web != no] }
  worker:
    <<: *python
    command: python3 /app.py worker
    depends_on:
      queue: { condition: service_healthy }
    deploy:
      placement: { constraints: [node.labels.worker != no] }
  clerk:
    <<: *python
    command: python3 /app.py clerk
    depends_on:
      db: { condition: service_healthy }
    deploy:
      placement: { constraints: [node.labels.clerk != no] }
  db:
    healthcheck: { test: pg_isready -h 127.0.0.1 }
  queue:
    image: redis:lab
    restart: unless-stopped
    command: redis-server --protected-mode no --appendonly yes --appendfsync always
    volumes: ["queue:/data"]
    healthcheck: { test: redis-cli ping }
    deploy:
      labels: { shoal.volume.headroom: 64m }

volumes:
  queue: {}
