# Projects that Compose accepts and Shoal refuses. x-refused names the keys in the manual's table. Each service gets an image.
# Every service except app and other must be named in the refusal.
x-refused: [cgroup_parent, cpu_rt_period, cpu_rt_runtime, storage_opt, uts, userns_mode]
services:
  app:
    cgroup_parent: parent
    cpu_rt_period: 1000000
    cpu_rt_runtime: 1000
    storage_opt: { size: 1G }
    uts: host
  quoted: { cpu_rt_period: "1000000", cpu_rt_runtime: "1000", userns_mode: keep-id }
---
x-refused: [credential_spec]
services:
  app: { credential_spec: { config: name, file: spec.json, registry: name } }
---
x-refused: [external_links, volumes_from, use_api_socket]
services:
  app: { external_links: ["other:alias"], volumes_from: [other], use_api_socket: true }
  other: {}
---
x-refused: [network_mode, pid, ipc]
services:
  app: { network_mode: "container:name", pid: "service:other", ipc: "service:other" }
  other: {}
---
x-refused: [models]
services:
  app: { models: [small] }
  mapped: { models: { small: { endpoint_var: URL, model_var: MODEL } } }
models:
  small: { name: small, model: ai/small, context_size: 1024, runtime_flags: [--verbose] }
---
x-refused: [provider]
services:
  app: { provider: { type: cloud, options: { text: a, number: 1, flag: true, list: [a, 1, true] } } }
---
x-refused: [pre_start]
services:
  app: { pre_start: [{ command: [chown, "1000", /data], user: root }] }
---
x-refused: [command]
services:
  app: { post_start: [{ command: null }] }
  stopping: { pre_stop: [{ command: null }] }
---
x-refused: [type]
services:
  app:
    volumes:
      - { type: image, source: "busybox:lab", target: /image, image: { subpath: bin } }
      - { type: cluster, source: name, target: /cluster }
      - { type: npipe, source: '\\.\pipe\name', target: /pipe }
---
x-refused: [volumes]
services:
  app: { volumes: ["o:/o"] }
  read-only: { volumes: ["o:/o:ro"] }
volumes: { o: null }
---
x-refused: [options]
services:
  mapped: { gpus: [{ count: 1, options: &map { text: a, number: 1, flag: true, empty: null } }] }
  listed: { gpus: [{ count: 1, options: [a=1] }] }
  reserved:
    deploy:
      resources: { reservations: { devices: [{ capabilities: [gpu], count: 1, options: *map }] } }
  reserved-listed:
    deploy:
      resources: { reservations: { devices: [{ capabilities: [gpu], count: 1, options: [a=1] }] } }
---
x-refused: [runtime]
services:
  app: { runtime: runsc }
---
x-refused: [security_opt]
services:
  app: { security_opt: ["seccomp=profile.json"] }
---
x-refused: [pull_policy, entrypoint]
services:
  app: { pull_policy: never, entrypoint: [] }
---
x-refused: [driver, enable_ipv4, aux_addresses, driver_opts]
services:
  app: { networks: [lan, six, closed] }
networks:
  lan: { driver: macvlan, ipam: { config: [{ subnet: 10.63.0.0/24, aux_addresses: { router: 10.63.0.2 } }] } }
  six: { enable_ipv4: false, enable_ipv6: true }
  closed: { driver_opts: { com.docker.network.bridge.enable_icc: "false" } }
---
x-refused: [ipv4_address]
services:
  resolver: { networks: { default: { ipv4_address: 10.64.0.2 } } }
  app: { dns: 10.64.0.2 }
---
x-refused: [driver]
services:
  app: { secrets: [vault] }
secrets:
  vault: { file: compose.yaml, driver: vault, driver_opts: { text: a, number: 1 } }
