x-release: &release
  image: registry:5000/shop:${RELEASE}
  restart: unless-stopped
  depends_on: { migrate: { condition: service_completed_successfully } }

services:
  db:
    image: registry:5000/postgres:lab
    restart: unless-stopped
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 60s }
    deploy: { placement: { constraints: [node.hostname==h1] } }
  migrate:
    image: registry:5000/shop:${RELEASE}
    command: python3 -m alembic upgrade head
    depends_on: { db: { condition: service_healthy } }
  web:
    <<: *release
    healthcheck: { test: "wget -qO- 127.0.0.1:$$PORT/health", interval: 2s, retries: 5 }
    deploy:
      replicas: 2
      labels: { shoal.route: shop.test=8000 }
  worker:
    <<: *release
    command: python3 app.py worker

volumes: { data: {} }
