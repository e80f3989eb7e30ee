# The application of the Swarm that is taken over. The lab's kernel may lack IPVS, so only dnsrr and host ports carry the Swarm's traffic.
services:
  db:
    image: registry:5000/postgres:lab
    networks: [back]
    volumes: ["data:/var/lib/postgresql/data"]
    secrets: [password]
    deploy:
      endpoint_mode: dnsrr
  writer:
    image: registry:5000/postgres:lab
    command: [sh, /writer.sh]
    networks: [back]
    volumes: ["/srv/nfs/writer:/record"]
    configs: [{ source: writer, target: /writer.sh }]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.labels.zone == front]
  vault:
    image: registry:5000/no-shell:lab
    command: [/sleep, 1d]
    user: "1234"
    stop_grace_period: 1s
    networks: [back]
    secrets: [{ source: binary, uid: "1234", gid: "1235", mode: 0400 }]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.labels.zone == back]
  traefik:
    image: registry:5000/loader:lab
    # Traefik has 270 MB, which would take most of the test's time to push and pull.
    command:
      - /traefik
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=2
    networks: [front]
    ports: [{ target: 80, published: 80, mode: host }]
    volumes: ["/mnt/traefik:/traefik:ro", "/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == manager, node.labels.zone == front]
  web:
    image: registry:5000/busybox:lab
    command: [httpd, -f, -h, /www]
    stop_grace_period: 1s
    networks: [front]
    deploy:
      mode: global
      endpoint_mode: dnsrr
      labels:
        - traefik.enable=true
        - traefik.http.routers.web.rule=Host(`shop.lab.test`)
        - traefik.http.services.web.loadbalancer.server.port=80
  published:
    image: registry:5000/busybox:lab
    command: [httpd, -f, -h, /www]
    stop_grace_period: 1s
    networks: [front]
    ports: ["8080:80"]
  shard:
    image: registry:5000/busybox:lab
    command: [sh, -c, "date >>/data/starts; exec sleep 1d"]
    stop_grace_period: 1s
    networks: [back]
    volumes: ["shard:/data"]
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      placement:
        max_replicas_per_node: 1
  migrate:
    image: registry:5000/busybox:lab
    command: [sh, -c, "date >>/data/runs"]
    networks: [back]
    volumes: ["migrations:/data"]
    deploy:
      mode: replicated-job
      endpoint_mode: dnsrr
      restart_policy:
        condition: on-failure
      placement:
        constraints: [node.labels.zone == back]
  graceful:
    image: registry:5000/busybox:lab
    # The line is written only if the task gets both SIGTERM and time.
    command: [sh, -c, "trap 'sleep 2; date >>/record/stops; exit' TERM; sleep 1d & wait"]
    stop_grace_period: 30s
    networks: [back]
    volumes: ["/srv/nfs/graceful:/record"]
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.labels.zone == back]

networks:
  front:
  back:

volumes:
  data:
  migrations:
  shard:
    name: "shop_shard{{.Task.Slot}}"

configs:
  writer:
    file: writer.sh

secrets:
  password:
    file: shop_password
  binary:
    external: true
