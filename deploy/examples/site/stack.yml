# A web site that is updated without downtime. docs/guides/deploy-from-ci.md deploys it with `shoal stack deploy`.
services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    configs:
      - { source: nginx, target: /etc/nginx/conf.d/default.conf }
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1/
      interval: 5s
    deploy:
      replicas: 2
      update_config:
        order: start-first
        failure_action: rollback

configs:
  nginx:
    file: ./nginx.conf
