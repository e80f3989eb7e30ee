# Examples of the keys that Shoal runs. ../examples.ts explains the keys that begin with x-.
version: "3.9"
name: keys
include:
  - parts/short.yaml
  - { path: parts/nested/long.yaml, env_file: parts/nested/one.env, project_directory: parts }
  - path: [parts/builds.yaml, parts/builds.override.yaml]
    env_file: [parts/nested/one.env]
    project_directory: .

x-idle: &idle { image: "busybox:lab", init: true, command: sleep 1000000 }
x-map: &map { text: "a b", number: 1.5, flag: true, empty: null }

services:
  hooks:
    <<: *idle
    user: "1000"
    environment: { empty: of the container }
    post_start: &hooks
      - command: sh -c '{ id; pwd; env | grep -v ^HOSTNAME= | sort; } >/hooked; chmod 666 /hooked'
        user: root
        privileged: false
        working_dir: /bin
        environment: *map
      - {
          command: [sh, -c, "echo $$(id -u) $$PWD $$a $$empty >>/hooked"],
          privileged: "false",
          environment: [a=1],
        }
    pre_stop: *hooks
    x-probe: cat /hooked

  sidecar:
    <<: *idle
    command: httpd -f -h /etc
    hostname: sidecar-host
    extra_hosts: ["provider:192.0.2.7"]
    dns_search: sidecar.test
    dns_opt: ["attempts:3"]

  guest:
    <<: *idle
    network_mode: service:sidecar
    dns_search: guest.test
    x-probe: hostname; ls /sys/class/net; grep provider /etc/hosts; wget -qO- 127.0.0.1/hostname sidecar/hostname

  process:
    <<: *idle
    entrypoint: [sh, -c]
    command: ["exec sleep 1000000"]
    user: "1000:50"
    group_add: [44, "45"]
    working_dir: /tmp
    hostname: process-host
    domainname: example.test
    environment: { <<: *map, FROM_PROJECT: null, BRACES: "{{.Name}} $$HOME" }
    env_file: plain.env
    labels: *map
    label_file: labels.env
    annotations: *map
    tty: true
    stdin_open: true
    read_only: true
    attach: false
    stop_signal: SIGUSR1
    stop_grace_period: 3s
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: ["no-new-privileges:true", "seccomp:unconfined"]
    sysctls:
      net.core.somaxconn: 300
      net.ipv4.ip_local_reserved_ports: null
      net.ipv4.tcp_keepalive_time: "600"
    ulimits: { nproc: 900, nofile: { soft: 500, hard: 600 }, core: 0 }
    ipc: shareable
    cgroup: private
    isolation: default
    runtime: runc
    platform: ${PLATFORM}
    pull_policy: missing
    pull_refresh_after: 24h
    logging: { driver: json-file, options: { max-size: 1m, max-file: 2, tag: null } }
    healthcheck:
      test: [CMD, "true"]
      interval: 30s
      timeout: 2s
      retries: 2
      start_period: 60s
      start_interval: 1s
      disable: false
    deploy: null
    develop: null
    x-probe: hostname; hostname -f; cat /proc/sys/kernel/domainname /proc/sys/net/core/somaxconn; readlink /proc/1/fd/0

  process-quoted:
    <<: *idle
    entrypoint: sleep 1000000
    command: null
    init: "true"
    environment: [A=1, B=, FROM_PROJECT, UNSET]
    env_file:
      - plain.env
      - { path: raw.env, format: raw, required: true }
      - { path: missing.env, required: "false" }
    labels: [a=1, b]
    label_file: [labels.env]
    annotations: [a=1]
    tty: "true"
    stdin_open: "true"
    read_only: "true"
    attach: "false"
    privileged: "false"
    sysctls: [net.core.somaxconn=301]
    ulimits: { nproc: "901", nofile: { soft: "501", hard: "601" } }
    healthcheck: { test: "true", retries: "2", disable: "false", interval: 1s }
    scale: "1"
    x-probe: cat /proc/sys/net/core/somaxconn

  host:
    <<: *idle
    entrypoint: null
    privileged: true
    init: false
    stop_signal: SIGKILL
    pid: host
    ipc: host
    cgroup: host
    network_mode: host
    userns_mode: host
    healthcheck: { disable: true }
    x-probe: ls /sys/class/net | grep docker0; pidof dockerd | wc -w
    x-differs: { UsernsMode: userns_mode }

  limits:
    <<: *idle
    network_mode: none
    cpus: 0.5
    cpu_shares: 512
    cpuset: "0"
    cpu_count: 1
    cpu_percent: 50
    mem_limit: 67108864
    mem_reservation: 33554432
    memswap_limit: 100663296
    mem_swappiness: 10
    oom_kill_disable: true
    oom_score_adj: 200
    pids_limit: 90
    shm_size: 8388608
    devices: ["/dev/null:/dev/short:r", { source: /dev/zero, target: /dev/long, permissions: rw }]
    device_cgroup_rules: ["c 42:* rmw"]
    blkio_config:
      weight: 300
      weight_device: [{ path: /dev/loop0, weight: 400 }]
      device_read_bps: [{ path: /dev/loop0, rate: 1048576 }]
      device_write_bps: [{ path: /dev/loop0, rate: 2097152 }]
      device_read_iops: [{ path: /dev/loop0, rate: 100 }]
      device_write_iops: [{ path: /dev/loop0, rate: 200 }]
    x-probe: head -c 2 /dev/long | wc -c; ls /dev/short; nproc
    x-differs: { CpuCount: cpu_count }
    x-warns: [cpu_percent]

  limits-quoted:
    <<: *idle
    network_mode: bridge
    mac_address: "02:00:00:00:00:09"
    cpus: "0.25"
    cpu_shares: "2048"
    cpu_count: "1"
    cpu_percent: "50"
    mem_limit: 64m
    mem_reservation: 32m
    memswap_limit: 128m
    mem_swappiness: "20"
    oom_kill_disable: "true"
    oom_score_adj: "300"
    pids_limit: "91"
    shm_size: 9m
    blkio_config:
      device_read_bps: [{ path: /dev/loop0, rate: 1mb }]
      device_write_bps: [{ path: /dev/loop0, rate: 2mb }]
      device_read_iops: [{ path: /dev/loop0, rate: "100" }]
      device_write_iops: [{ path: /dev/loop0, rate: "200" }]
    x-probe: grep -c 02:00:00:00:00:09 /sys/class/net/eth0/address || true
    x-differs: { CpuCount: cpu_count }
    x-warns: [cpu_percent]

  server:
    <<: *idle
    command: sh -c "for port in 80 81 82 83 84 85; do httpd -p $$port; done; exec sleep 1000000"
    container_name: named-server
    hostname: server-host
    domainname: example.test
    mac_address: "02:00:00:00:00:01"
    cpu_period: 50000
    cpu_quota: 20000
    expose: [90, 91/udp]
    ports:
      - 80
      - "127.0.0.1:8081:81"
      - { target: 82, published: 8082, protocol: tcp, mode: host, name: web, app_protocol: http }
      - { target: "83", published: "8083", host_ip: 127.0.0.1, mode: ingress }
      - "8084-8085:84-85"
    networks:
      default: { interface_name: eth1 }
      front:
        aliases: [front-alias]
        priority: 10
        gw_priority: 5
        interface_name: eth0
        link_local_ips: [169.254.7.7]
      back:
        mac_address: "02:00:00:00:00:02"
        interface_name: back0
        driver_opts:
          com.docker.network.endpoint.sysctls: net.ipv4.conf.IFNAME.log_martians=1
          example.number: 1
    healthcheck: { test: "nc 127.0.0.1 85 -e true", interval: 1s }
    x-ports: [80, 81, 82, 83, 84, 85]
    x-probe: |
      hostname -f
      cd /sys/class/net
      cat eth0/address back0/address eth0/mtu /proc/sys/net/ipv4/conf/back0/log_martians
      ip route | grep default | grep -o 'dev [a-z0-9]*'
      ip address show eth0 | grep -o -e 169.254.7.7 -e 'inet 10.61.0.1[0-9][0-9]/24' -e 'inet6 fd61:' | cut -c 1-14 | sort
    x-differs: { ExposedPorts: expose }

  client:
    <<: *idle
    cpu_period: "200000"
    cpu_quota: "100000"
    links: ["server:linked"]
    depends_on:
      server: { condition: service_healthy, restart: true, required: true }
      job: { condition: service_completed_successfully, restart: "false" }
      process: { condition: service_started }
    networks: [front, outside, outside-quoted, outside-named]
    dns: 10.77.0.1
    dns_search: one.test
    dns_opt: ["ndots:1", "timeout:1"]
    extra_hosts: { single: 192.0.2.1, several: [192.0.2.2, "2001:db8::2"] }
    volumes: ["done:/done"]
    x-probe: |
      for name in server named-server front-alias linked; do nc -w 5 "$$name" 80 -e true; echo "$$name"; done
      grep -e single -e several /etc/hosts | sort
      cat /done/job

  isolated:
    <<: *idle
    depends_on: [server]
    networks: [back]
    dns: [10.77.0.1]
    dns_search: [one.test, two.test]
    extra_hosts: ["single=192.0.2.1", "other:192.0.2.3"]
    x-probe: nc -w 5 server 80 -e true; ip route | grep -c default || true

  fixed:
    <<: *idle
    networks: { quoted: { ipv4_address: 10.62.0.77, ipv6_address: "fd62::77" } }
    x-probe: ip address | grep -c -e '10.62.0.7[7]' -e 'fd62::7[7]' || true
    x-differs: { probe: [ipv4_address, ipv6_address] }
    x-warns: [name]

  job:
    <<: *idle
    command: sh -c "echo ran >>/done/job"
    volumes: ["done:/done"]
    x-exits: true

  # These three fail at their first start, and then count their starts.
  restarted: &restarted
    <<: *idle
    command: sh -c "echo >>/state/starts; test $$(wc -l </state/starts) -gt 1 && exec sleep 1000000"
    volumes: [/state]
    restart: on-failure:3
    x-probe: wc -l </state/starts | grep 2
  restarted-by-policy:
    <<: *restarted
    restart: "no"
    deploy: { restart_policy: { condition: on-failure, delay: 100ms, max_attempts: 3, window: 10s } }
  restarted-quoted:
    <<: *restarted
    deploy: { restart_policy: { condition: on-failure, max_attempts: "3" } }

  storage:
    <<: *idle
    tmpfs: /scratch:uid=1000,gid=50,mode=750,size=1m,exec,noatime
    volumes:
      - plain:/plain
      - plain:/read-only:ro,z
      - memory:/memory
      - existing:/existing
      - existing-quoted:/existing-quoted
      - existing-named:/existing-named
      - { type: volume, source: existing, target: /part, read_only: true, volume: { subpath: part } }
      - { type: volume, source: labelled, target: /etc/empty, volume: { nocopy: true, labels: [a=1] } }
      - { type: volume, target: /anonymous, volume: { nocopy: "true", labels: *map } }
      - { type: tmpfs, target: /long, tmpfs: { size: 1048576, mode: 0o700 } }
      - { type: tmpfs, target: /quoted, read_only: "true", tmpfs: { size: 2m } }
      - /run/keys:/short:ro
      - type: bind
        source: /run/keys
        target: /bound
        consistency: cached
        bind: { propagation: rprivate, recursive: enabled }
      - type: bind
        source: /run/keys
        target: /flat
        bind: { recursive: disabled, create_host_path: "false" }
      - { type: bind, source: /run/keys, target: /top-only, read_only: true, bind: { recursive: writable } }
      - { type: bind, source: /run/keys, target: /throughout, read_only: true, bind: { recursive: readonly } }
      - type: bind
        source: /run/keys/new
        target: /shared-label
        bind: { create_host_path: true, selinux: z }
      - type: bind
        source: /run/keys/own
        target: /own-label
        bind: { create_host_path: true, selinux: Z }
    x-probe: |
      stat -c '%n %u %g %a' /scratch /long /quoted /memory
      cat /existing/part/file /part/file
      for path in /plain /read-only /part /quoted /short /flat/inner /top-only/inner /throughout/inner; do
        touch "$$path/written" 2>/dev/null && echo "$$path is writable"
      done
      ls /bound/inner /flat/inner

  files:
    <<: *idle
    tmpfs: [/one, "/two:ro,size=1m"]
    configs:
      - from-file
      - script
      - { source: inline, target: /etc/inline, uid: "1000", gid: "50", mode: 0o440 }
      - { source: from-variable, target: /etc/variable, mode: "0400" }
    secrets:
      - from-file
      - script
      - { source: from-variable, target: token, uid: "1000", gid: "50", mode: 0o440 }
      - { source: from-variable, target: /etc/token, mode: "0400" }
    x-probe: |
      cat /from-file /run/secrets/from-file; /script; /run/secrets/script
      for path in /etc/inline /etc/variable /run/secrets/token /etc/token; do
        cat "$$path"; stat -c ' %n %u %g %a' "$$path"
      done

  file-modes:
    <<: *idle
    configs: [from-file]
    secrets: [from-file]
    x-probe: stat -c %a /from-file /run/secrets/from-file
    x-differs: { probe: file }

  cluster-files:
    <<: *idle
    profiles: [cluster]
    configs: [stored, stored-quoted, stored-named, template]
    secrets: [stored, stored-quoted, stored-named, template]
    x-probe: cat /stored* /template /run/secrets/*
    x-only-in-cluster:
      keys: [external, template_driver]
      shows: storedstoredstoredkeys_cluster-filesstoredstoredstoredkeys_cluster-files

  deployed:
    <<: *idle
    scale: 2
    deploy:
      mode: replicated
      endpoint_mode: vip
      replicas: 2
      labels: *map
      resources:
        limits: { cpus: 0.5, memory: 64m, pids: 80 }
        reservations:
          cpus: 0.01
          memory: 16m
          generic_resources: [{ discrete_resource_spec: { kind: ssd, value: 1 } }]
      placement:
        constraints: [node.role == manager]
        preferences: [{ spread: node.labels.zone }]
        max_replicas_per_node: 2
      update_config: &update
        parallelism: 2
        delay: 1s
        failure_action: pause
        monitor: 2s
        max_failure_ratio: 0.5
        order: start-first
      rollback_config: *update
    x-differs: { Env: generic_resources, environment: generic_resources }
    x-spec:
      Labels: { text: a b, number: "1.5", flag: "true", empty: "" }
      UpdateConfig: &updated
        Parallelism: 2
        Delay: 1000000000
        FailureAction: pause
        Monitor: 2000000000
        MaxFailureRatio: 0.5
        Order: start-first
      RollbackConfig: *updated
      TaskTemplate:
        Resources: { Reservations: { NanoCPUs: 10000000 } }
        Placement:
          Constraints: [node.role == manager]
          Preferences: [{ Spread: { SpreadDescriptor: node.labels.zone } }]
          MaxReplicas: 2

  deployed-quoted:
    <<: *idle
    networks: { default: null }
    deploy:
      replicas: "1"
      labels: [a=1]
      resources:
        limits: { cpus: "0.5", pids: "80" }
        reservations:
          cpus: "0.01"
          generic_resources: [{ discrete_resource_spec: { kind: ssd, value: "1" } }]
      placement: { max_replicas_per_node: "1" }
      update_config: &update-quoted { parallelism: "3", max_failure_ratio: "0.25", order: stop-first }
      rollback_config: *update-quoted
    x-differs: { Env: generic_resources, environment: generic_resources }
    x-spec:
      Labels: { a: "1" }
      UpdateConfig: &updated-quoted { Parallelism: 3, MaxFailureRatio: 0.25, Order: stop-first }
      RollbackConfig: *updated-quoted
      TaskTemplate: { Placement: { MaxReplicas: 1 } }

  # The lab's engines have a stand-in for NVIDIA's hook, so these start without a GPU.
  gpus-all: { <<: *idle, gpus: all, runtime: nvidia }
  gpus-count:
    <<: *idle
    gpus: [{ count: 1, capabilities: [video] }]
    x-differs: { Env: gpus, environment: gpus }
  gpus-driver:
    <<: *idle
    gpus: [{ count: 1, driver: nvidia }]
    x-differs: { Env: gpus, environment: gpus, DeviceRequests: gpus }
  gpus-quoted: { <<: *idle, gpus: [{ count: all, driver: nvidia }] }
  gpus-ids: { <<: *idle, gpus: [{ device_ids: ["0", "3"] }] }
  reserved-all:
    <<: *idle
    deploy:
      resources:
        reservations: { devices: [{ driver: nvidia, count: all, capabilities: [gpu, video] }] }
  reserved-count:
    <<: *idle
    deploy: { resources: { reservations: { devices: [{ count: 1, capabilities: [gpu] }] } } }
    x-differs: { Env: gpus, environment: gpus }
  reserved-ids:
    <<: *idle
    deploy: { resources: { reservations: { devices: [{ device_ids: ["1"], capabilities: [gpu] }] } } }

  extended: { extends: gpus-quoted, user: "7" }
  extended-from-file: { extends: { file: parts/base.yaml, service: base } }
  # No setting of the kernel takes the word true, so this form is only read.
  inactive: { <<: *idle, profiles: [debug], sysctls: { net.ipv4.ip_forward: true }, x-exits: true }

  # `up` ignores these rules, also under Compose.
  watched:
    <<: *idle
    develop:
      watch:
        - path: settings
          action: sync
          target: /app
          ignore: "*.tmp"
          include: "*.ini"
          initial_sync: true
        - { path: settings, action: restart, ignore: ["*.tmp"], include: ["*.ini"] }
        - { path: settings, action: sync+restart, target: /app }
        - path: settings
          action: sync+exec
          target: /app
          exec: { command: "true", user: root, privileged: false, working_dir: /, environment: *map }
        - path: settings
          action: sync+exec
          target: /app
          exec: { command: ["true"], privileged: "false", environment: [a=1] }
        - { path: settings, action: sync+exec, target: /app, exec: { command: null } }

networks:
  default: null
  front:
    name: keys-front
    driver: bridge
    driver_opts: { com.docker.network.driver.mtu: 1300, com.docker.network.bridge.enable_icc: "true" }
    attachable: true
    enable_ipv4: true
    enable_ipv6: true
    external: false
    labels: *map
    ipam:
      driver: default
      config:
        - { subnet: 10.61.0.0/24, ip_range: 10.61.0.128/26, gateway: 10.61.0.254 }
        - { subnet: "fd61::/64" }
  back: { internal: true, labels: [a=1] }
  quoted:
    internal: "false"
    attachable: "true"
    enable_ipv4: "true"
    enable_ipv6: "true"
    driver_opts: { com.docker.network.bridge.name: keys0 }
    ipam:
      config: [{ subnet: 10.62.0.0/24 }, { subnet: "fd62::/64" }]
      options: { unused: by the default driver }
  outside: { external: true }
  outside-quoted: { external: "true" }
  outside-named: { external: { name: outside-other } }

volumes:
  done: null
  plain: null
  labelled: { name: keys-labelled, labels: *map }
  memory: { driver: local, driver_opts: { type: tmpfs, device: tmpfs, o: "size=1m,uid=7" }, labels: [a=1] }
  unused: { driver: plugin, driver_opts: { size: 1 } }
  existing: { external: true }
  existing-quoted: { external: "true" }
  existing-named: { external: { name: existing-other } }

configs:
  from-file: { file: settings/app.ini, name: keys-config, labels: *map }
  script: { file: settings/script }
  inline: { content: "price=$$5 ${FROM_PROJECT}", labels: [a=1] }
  from-variable: { environment: FROM_PROJECT }
  stored: { external: true }
  stored-quoted: { external: "true" }
  stored-named: { external: { name: stored-other } }
  template: { file: settings/template, template_driver: golang }

secrets:
  from-file: { file: settings/app.ini, name: keys-secret, labels: *map }
  script: { file: settings/script }
  from-variable: { environment: FROM_PROJECT, labels: [a=1] }
  stored: { external: true }
  stored-quoted: { external: "true" }
  stored-named: { external: { name: stored-other } }
  template: { file: settings/template, template_driver: golang }
