# Values that have a meaning of their own, such as 0, -1 and ALL.
x-idle: &idle { image: "busybox:lab", init: true, command: sleep 1000000 }

services:
  unlimited:
    <<: *idle
    entrypoint: ""
    cpus: 0
    cpu_quota: -1
    pids_limit: -1
    mem_limit: 64m
    memswap_limit: -1
    shm_size: 0
    stop_grace_period: 0s
    ulimits: { core: -1 }
    cap_add: [ALL]
    cap_drop: [net_raw]
    security_opt: [systempaths=unconfined, "label:disable"]
    ipc: none
    healthcheck: { test: [NONE] }
    logging: { driver: none }
    deploy: { mode: global }

  restricted:
    <<: *idle
    entrypoint: [sleep, "1000000"]
    command: []
    cpu_quota: 30000
    cap_add: [CHOWN]
    cap_drop: [ALL]
    security_opt: [seccomp=builtin]
    hostname: host.example.test
    tmpfs: ["/share/:size=1%,uid=5", "/programs:exec", "/devices:rw,dev,suid"]
    volumes: ["/run/keys:/labelled:ro,z"]
    extra_hosts: ["gateway:host-gateway"]
    depends_on: { inactive: { condition: service_started, required: false } }
    x-probe: hostname; grep gateway /etc/hosts
