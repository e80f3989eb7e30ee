x-built: &built { init: true, x-probe: cat /built }
x-map: &map { text: "a b", number: 1.5, flag: true, empty: null }

services:
  built-short:
    <<: *built
    build: build
    develop: { watch: [{ path: build, action: rebuild }] }

  built:
    <<: *built
    build:
      context: build
      dockerfile: Dockerfile
      target: full
      args: *map
      labels: *map
      ssh: { key: "${KEY_FILE}", number: 1, flag: true }
      additional_contexts: { extra: build/extra }
      extra_hosts: { single: 192.0.2.1, several: [192.0.2.2] }
      secrets: [token, { source: token, target: other, uid: "0", gid: "0", mode: 0o400 }]
      ulimits: { core: 900, nproc: { soft: 500, hard: 600 } }
      shm_size: 8388608
      network: host
      entitlements: [network.host]
      cache_from: ["type=local,src=build/no-cache"]
      cache_to: [type=inline]
      no_cache: true
      pull: false
      privileged: false
      provenance: false
      sbom: false
      isolation: default
      tags: ["keys-built:other"]
      platforms: ["${PLATFORM}"]

  built-quoted:
    <<: *built
    build:
      context: build
      dockerfile_inline: |
        FROM busybox:lab
        ARG text
        COPY --from=extra file /built
        RUN (echo "$$text"; grep single /etc/hosts; grep -e processes -e core /proc/self/limits) >>/built
        CMD ["sleep", "1000000"]
      args: [text=listed]
      labels: [a=1]
      ssh: ["key=${KEY_FILE}"]
      additional_contexts: [extra=build/extra]
      extra_hosts: ["single=192.0.2.1"]
      secrets: [{ source: token, mode: "0400" }]
      ulimits: { core: 501 }
      shm_size: 8m
      no_cache: "true"
      pull: "false"
      privileged: "false"
      provenance: "false"
      sbom: "false"

  # Compose needs an SSH agent for this form, so it is only read.
  built-with-agent:
    profiles: [debug]
    build: { context: build, ssh: { default: null } }
    x-exits: true

secrets:
  token: { file: settings/app.ini }
