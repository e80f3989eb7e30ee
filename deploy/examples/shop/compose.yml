# A web application that counts its visits in PostgreSQL. docs/getting-started.md deploys it with `shoal compose up`.
services:
  web:
    build: .
    init: true
    restart: always
    environment:
      PGHOST: db
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD:?set it in .env}
      PGCONNECT_TIMEOUT: 2
    # The check doesn't ask the database, because the cluster replaces unhealthy containers.
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8000/health
      interval: 5s
    deploy:
      replicas: 3
      labels:
        shoal.route: ${DOMAIN:?set it in .env}=8000

  db:
    image: postgres:17
    restart: always
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -q -h 127.0.0.1
      interval: 5s
      start_period: 60s
    deploy:
      labels:
        shoal.backup: 0 3 * * *

volumes:
  db:
