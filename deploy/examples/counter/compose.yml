# A plain Compose project with data. docs/guides/moving.md moves it from `docker compose` to the cluster unchanged.
services:
  redis:
    image: redis:8
    command: redis-server --appendonly yes
    restart: unless-stopped
    volumes:
      - data:/data

volumes:
  data:
