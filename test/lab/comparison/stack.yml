# The services whose names the comparison looks up. LONG_ALIAS has 253 characters, so that the addresses of 16 tasks
# don't fit into a response of 512 bytes.
version: "3.9"

x-idle: &idle
  image: busybox:lab
  command: [sh, -c, 'trap "exit 0" TERM; while :; do sleep 1000000 & wait; done']
x-first: &first
  endpoint_mode: dnsrr
  placement: { constraints: [node.labels.role == first] }
x-second: &second
  endpoint_mode: dnsrr
  placement: { constraints: [node.labels.role == second] }

services:
  client:
    <<: *idle
    networks: [front, back]
    deploy: *first
  web:
    <<: *idle
    networks:
      front: { aliases: [www, Shop.Example.Org, shared] }
      back: {}
    deploy: { endpoint_mode: dnsrr, replicas: 2, placement: { max_replicas_per_node: 1 } }
  db:
    <<: *idle
    hostname: dbhost
    networks:
      back: { aliases: [shared, store] }
    deploy: *second
  cache:
    <<: *idle
    hostname: cachehost
    networks:
      back: { aliases: [store] }
    deploy: *first
  agent:
    <<: *idle
    hostname: "agent-{{.Node.Hostname}}"
    networks: [front]
    deploy: { endpoint_mode: dnsrr, mode: global }
  virtual:
    <<: *idle
    networks: [front, back]
    deploy: { <<: *second, endpoint_mode: vip }
  published:
    <<: *idle
    networks: [front]
    ports: ["8080:80"]
    deploy: { <<: *second, endpoint_mode: vip }
  empty:
    <<: *idle
    networks: [front]
    deploy: { endpoint_mode: dnsrr, replicas: 0 }
  emptyvirtual:
    <<: *idle
    networks: [front]
    deploy: { replicas: 0 }
  isolated:
    <<: *idle
    networks: [inner]
    deploy: *first
  gateway:
    <<: *idle
    networks: [inner, outer]
    deploy: *second
  many:
    <<: *idle
    networks:
      outer: { aliases: ["${LONG_ALIAS}"] }
    deploy: { endpoint_mode: dnsrr, replicas: 16 }

networks:
  front: { attachable: true }
  back: {}
  inner: { internal: true }
  outer: {}
