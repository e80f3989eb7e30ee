# Forms that the specification allows, but that Compose itself can't read. Shoal reads projects through Compose, so it fails too.
services: { app: { image: web, pid: null } }
---
services: { app: { image: web, blkio_config: { weight: "300" } } }
---
services: { app: { image: web, blkio_config: { weight_device: [{ path: /dev/loop0, weight: "400" }] } } }
---
services: { app: { build: { ulimits: { nofile: "500" } } } }
---
services: { app: { build: { ulimits: { nofile: { soft: "500", hard: "600" } } } } }
---
services: { app: { build: { additional_contexts: { number: 1, flag: true, empty: null } } } }
---
services: { app: { image: web, volumes: [{ type: tmpfs, target: /tmp, tmpfs: { mode: "0711" } }] } }
